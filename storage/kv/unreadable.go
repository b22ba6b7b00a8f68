package kv

import (
	"errors"
	"fmt"
)

// Unreadable recovers from a read's ErrRead panic and stores the error in *outcome. Other panics continue. It must be deferred
// directly, as in defer kv.Unreadable(&err).
func Unreadable(outcome *error) {
	r := recover()
	if err, is := r.(error); is && errors.Is(err, ErrRead) {
		*outcome = err
	} else if r != nil {
		panic(r)
	}
}

// mustRead panics with ErrRead if a read has failed, because bbolt's read methods cannot return an error.
func mustRead(err error) {
	if err != nil {
		panicRead(err)
	}
}

// panicRead is separate, so that the compiler can inline mustRead.
func panicRead(err error) { panic(fmt.Errorf("%w: %w", ErrRead, err)) }
