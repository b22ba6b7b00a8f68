package shardgroup

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCloseGivesUpOnBlockedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		damaged, stalled, began := errors.New("damaged"), make(chan error), time.Now()
		defer close(stalled)
		err := unlessBlocked(func() error { return <-stalled }, func() error {
			if time.Since(began) < 3*time.Second {
				return nil
			}
			return damaged
		})
		if !errors.Is(err, damaged) || time.Since(began) != 3*time.Second {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}
