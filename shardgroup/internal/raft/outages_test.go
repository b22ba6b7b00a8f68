package raft

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestOnlyALastingOutageWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		log := zap.New(core)
		var o outages
		failFor := func(d, attempt time.Duration, want int) {
			t.Helper()
			for end := time.Now().Add(d); time.Now().Before(end); {
				began := time.Now()
				time.Sleep(attempt)
				o.fail("a:1", began, errors.New("refused"), log)
			}
			if got := len(warnings.TakeAll()); got != want {
				t.Errorf("%d warnings after %s, want %d", got, d, want)
			}
		}
		failFor(10*time.Second, time.Second, 0)
		o.end("a:1", log)
		failFor(10*time.Second, time.Second, 0)
		time.Sleep(time.Hour) // Nothing is sent to the node, so its return goes unnoticed.
		failFor(10*time.Second, time.Second, 0)
		failFor(time.Minute, time.Second, 1)
		o.end("a:1", log)
		failFor(time.Minute, 20*time.Second, 1)
	})
}
