package planner

import (
	"math"
	"time"
)

// Time is a point in a group's log time, in Unix nanoseconds. Log time never goes backwards, and does not depend on the workers'
// clocks. The zero value means "not set", and also serves as the earliest time.
type Time int64

// Never is later than every other Time.
const Never Time = math.MaxInt64

// Add returns t+d. The result saturates at Never and at the smallest value instead of overflowing.
func (t Time) Add(d time.Duration) Time {
	sum := t + Time(d)
	switch {
	case t == Never || d > 0 && sum < t:
		return Never
	case d < 0 && sum > t:
		return math.MinInt64
	}
	return sum
}

// Sub returns t-u, clamped to the range of time.Duration.
func (t Time) Sub(u Time) time.Duration {
	difference := t - u
	switch {
	case t > u && difference < 0:
		return math.MaxInt64
	case t < u && difference > 0:
		return math.MinInt64
	}
	return time.Duration(difference)
}

// String formats the time in UTC, with up to millisecond precision.
func (t Time) String() string {
	switch t {
	case 0:
		return "not set"
	case Never:
		return "never"
	}
	return time.Unix(0, int64(t)).UTC().Format("2006-01-02T15:04:05.999Z")
}
