package pace_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/bench/pace"
)

// TestJoin joins two measurements. The second is slower, and its calls fail with a different code.
func TestJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := func(each time.Duration, code codes.Code) *pace.Measurement {
			m, err := pace.Run(t.Context(), pace.Options{Callers: 1, Rate: 10, Duration: 10 * time.Second},
				func(_ context.Context, _ int, n uint64) (func() error, error) {
					time.Sleep(each)
					if n%4 == 0 {
						return nil, status.Error(code, "no")
					}
					return func() error { return errors.New("wrong") }, nil
				})
			if err != nil {
				t.Fatal(err)
			}
			return m
		}
		m := run(time.Millisecond, codes.Internal)
		m.Join(run(50*time.Millisecond, codes.Unavailable))
		s, err := m.Summary()
		if err != nil {
			t.Fatal(err)
		}
		if s.Answered != 150 || s.Failed != 50 || s.Errors["Internal"] != 25 || s.Errors["Unavailable"] != 25 ||
			s.Wrong != 150 || len(s.WrongExamples) != 10 || len(s.ErrorExamples) != 10 {
			t.Errorf("%+v", s)
		}
		if s.Latency.Count != 150 || s.Latency.At(0.4) > 2_000 || s.Latency.At(0.6) < 49_000 || s.Service.Count != 150 || s.Seconds < 19 {
			t.Errorf("%+v in %g s", s.Latency, s.Seconds)
		}
		if last := s.Series[len(s.Series)-1]; len(s.Series) < 19 || len(s.Series) > 21 || last.MaxMicros < 49_000 || s.Series[0].MaxMicros > 2_000 {
			t.Errorf("%+v", s.Series)
		}
	})
}

// Options.Stop must end an open loop (a run at a fixed rate) promptly. Idle callers must not delay the end by waiting for calls that
// are scheduled far ahead.
func TestStopEndsAnOpenLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := pace.Run(t.Context(), pace.Options{Callers: 100, Rate: 10, Stop: func() bool { return time.Since(began) >= time.Second }},
			func(context.Context, int, uint64) (func() error, error) {
				return nil, nil
			})
		if took := time.Since(began); err != nil || took > 1200*time.Millisecond {
			t.Errorf("it took %s, %v", took, err)
		}
	})
}
