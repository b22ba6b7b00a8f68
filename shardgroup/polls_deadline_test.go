package shardgroup_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A poll that is close to its deadline fails only if it would get a job, and that job then goes to the next poll.
func TestLatePollFailsOnlyForAJob(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		pollLate := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			_, err := s.Service().PollCompaction(ctx, pollRequest(1))
			return err
		}
		s.check(pollLate())
		s.add(testBlock(0, "", 1, 0, "anna"))
		s.passes(1)
		poll(t, s.Node, 1) // This poll creates the job.
		err := pollLate()
		if jobs := s.handOut(); status.Code(err) != codes.DeadlineExceeded || len(jobs) != 1 {
			t.Errorf("%v; the next polls get %v", err, jobs)
		}
	})
}
