package kv

import "errors"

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
