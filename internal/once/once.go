// Package once shares the result of one slow call, such as a read from a bucket, among goroutines.
package once

import "sync/atomic"

// Values is like sync.OnceValues, but later callers wait on a channel instead of a mutex. Simulated time (testing/synctest) stands
// still while a goroutine waits for a mutex, so a first call that sleeps would never end.
func Values[T any](load func() (T, error)) func() (T, error) {
	var started atomic.Bool
	var value T
	var err error
	done := make(chan struct{})
	return func() (T, error) {
		if !started.Swap(true) {
			value, err = load()
			close(done)
		}
		<-done
		return value, err
	}
}
