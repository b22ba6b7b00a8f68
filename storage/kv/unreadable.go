package kv

import "errors"

// Unreadable makes an error of a read's panic with ErrRead. It must be deferred itself.
func Unreadable(outcome *error) {
	r := recover()
	if err, is := r.(error); is && errors.Is(err, ErrRead) {
		*outcome = err
	} else if r != nil {
		panic(r)
	}
}
