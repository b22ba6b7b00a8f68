package offers

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestLimitAfter(t *testing.T) {
	// lost returns a loss of some seconds ago, whose poll has that number too.
	lost := func(ago time.Duration, jobs, finished uint32, changes ...func(*nodev1.Loss)) *nodev1.Loss {
		l := &nodev1.Loss{Poll: uint64(ago), AgeNanos: int64(ago * time.Second), Jobs: jobs, JobsHeld: jobs, FinishedBefore: finished}
		for _, change := range changes {
			change(l)
		}
		return l
	}
	recovered := func(ago time.Duration) func(*nodev1.Loss) {
		return func(l *nodev1.Loss) { l.RecoveredNanos = proto.Int64(int64(ago * time.Second)) }
	}
	repeated := func(l *nodev1.Loss) { l.Repeated = true }
	connected := func(l *nodev1.Loss) { l.Connected = true }
	busy := func(l *nodev1.Loss) { l.BusyNanos = int64(time.Minute) }
	partly := func(l *nodev1.Loss) { l.JobsHeld++ }
	type losses = []*nodev1.Loss
	for name, test := range map[string]struct {
		losses losses
		want   int
	}{
		"one loss":                          {losses{lost(30, 16, 0)}, 0},
		"two in a row":                      {losses{lost(60, 16, 99), lost(30, 16, 15)}, 4},
		"two, each in two groups":           {losses{lost(60, 8, 0), lost(60, 8, 0), lost(30, 15, 0), lost(30, 1, 0)}, 4},
		"two workers of one machine":        {losses{lost(34, 16, 0), lost(30, 16, 0)}, 0},
		"two neighbours":                    {losses{lost(60, 16, 0), lost(30, 16, 0, busy)}, 0},
		"two neighbours, and one again":     {losses{lost(99, 16, 0), lost(50, 16, 0, busy), lost(30, 16, 0, busy)}, 4},
		"two, far apart":                    {losses{lost(700, 16, 0), lost(30, 16, 0)}, 0},
		"one job explains both":             {losses{lost(60, 16, 0), lost(30, 8, 1, repeated)}, 0},
		"a retry with less company":         {losses{lost(60, 16, 0), lost(30, 8, 0)}, 2},
		"other groups got their jobs back":  {losses{lost(60, 4, 0, partly), lost(30, 4, 0, partly)}, 0},
		"single jobs":                       {losses{lost(60, 1, 0), lost(30, 1, 0)}, 0},
		"three after progress":              {losses{lost(90, 8, 16), lost(60, 8, 16), lost(30, 8, 16)}, 0},
		"four after progress":               {losses{lost(99, 8, 16), lost(90, 8, 16), lost(60, 8, 16), lost(30, 8, 16)}, 2},
		"four after much progress":          {losses{lost(99, 8, 32), lost(90, 8, 32), lost(60, 8, 32), lost(30, 8, 32)}, 0},
		"a third within the limit":          {losses{lost(90, 16, 0), lost(60, 16, 0), lost(30, 4, 1, repeated)}, 2},
		"a third after the limit has risen": {losses{lost(400, 16, 0), lost(390, 16, 0, recovered(280)), lost(30, 8, 99)}, 4},
		"a third from before the limit":     {losses{lost(90, 16, 0), lost(60, 16, 0), lost(54, 16, 0)}, 4},
		"a back-off of five minutes":        {losses{lost(650, 16, 0), lost(330, 16, 0)}, 4},
		"no worker has returned":            {losses{lost(650, 16, 0), lost(610, 16, 0)}, 0},
		"three minutes of progress":         {losses{lost(400, 16, 0), lost(390, 16, 0, recovered(180))}, 4},
		"four minutes of progress":          {losses{lost(400, 16, 0), lost(390, 16, 0, recovered(240))}, 8},
		"five minutes of progress":          {losses{lost(400, 16, 0), lost(390, 16, 0, recovered(300))}, 0},
		"after an outage of the bucket":     {losses{lost(60, 16, 0, connected), lost(50, 16, 0, connected, recovered(1))}, 0},
		"before the bucket has returned":    {losses{lost(60, 16, 0, connected), lost(50, 16, 0, connected)}, 4},
		"a relapse behind a pool": {
			losses{lost(99, 16, 0, connected), lost(90, 16, 0, connected, recovered(70)), lost(55, 8, 4, connected, recovered(30))}, 4,
		},
	} {
		now := time.Now()
		if got := LimitAfter([]Losses{{Reported: now, List: test.losses}}).At(now); got != test.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, test.want)
		}
	}
}

func TestLimitCoversTheHostsOfItsLosses(t *testing.T) {
	for _, test := range []struct {
		addresses []string
		a, other  int
	}{
		{[]string{"a:1", "a:2"}, 4, 0},
		{[]string{"a:1", "b:2"}, 4, 4},
		{[]string{"a:1", "a:2", "b:3"}, 4, 4},
		{[]string{"b:1", "a:2", "a:3"}, 4, 4},
	} {
		losses := Losses{Reported: time.Now()}
		for i, address := range test.addresses {
			age := time.Minute - time.Duration(i)*10*time.Second
			losses.List = append(losses.List, &nodev1.Loss{Poll: uint64(i), Address: address, AgeNanos: int64(age), Jobs: 16})
		}
		limit := LimitAfter([]Losses{losses})
		if a, other := limit.For("a:9", losses.Reported), limit.For("c:9", losses.Reported); a != test.a || other != test.other {
			t.Errorf("after losses at %v, a gets %d jobs and c %d, want %d and %d", test.addresses, a, other, test.a, test.other)
		}
	}
}
