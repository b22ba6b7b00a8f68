// Package timearg parses times given on a command line. It never reads the clock: the caller passes the current time.
package timearg

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Integers of at least unixMillisecondsMin are read as Unix milliseconds instead of seconds. This value is in 1973 if read as
// milliseconds, but in the year 5138 if read as seconds.
const unixMillisecondsMin = 100_000_000_000

// Integers from unixMillisecondsMax up are rejected. They are too large for milliseconds, and are probably nanoseconds.
const unixMillisecondsMax = 100_000_000_000_000

const want = "want now, -1h, now-2d, 2026-01-31, 2026-01-31T12:00:00Z, or Unix seconds or milliseconds"

var units = []struct {
	name string
	size time.Duration
}{
	// "ms" must come before "m", because the first match wins.
	{"ms", time.Millisecond},
	{"s", time.Second},
	{"m", time.Minute},
	{"h", time.Hour},
	{"d", 24 * time.Hour},
	{"w", 7 * 24 * time.Hour},
}

// layouts are RFC 3339 and its shortened forms. A time without a zone is UTC, like all times that skerry prints.
var layouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}

// Parse accepts "now", an offset (-1h, now-1d12h, now+5m; units ms, s, m, h, d, w), RFC 3339, and Unix seconds or milliseconds.
// RFC 3339 may be shortened, down to a date, which means the start of that day.
func Parse(text string, now time.Time) (time.Time, error) {
	offset, relative := strings.CutPrefix(text, "now")
	if relative && offset == "" {
		return now, nil
	}
	if strings.HasPrefix(offset, "-") || strings.HasPrefix(offset, "+") {
		d, err := parseOffset(offset)
		if err != nil {
			return time.Time{}, fmt.Errorf("time %.64q: %w; %s", text, err, want)
		}
		return now.Add(d), nil
	}
	if number, err := strconv.ParseInt(text, 10, 64); err == nil {
		if date, err := time.Parse("20060102", text); err == nil {
			return time.Time{}, fmt.Errorf("time %s is ambiguous, it may be a date or Unix seconds: write %s or %s",
				text, date.Format(time.DateOnly), time.Unix(number, 0).UTC().Format(time.RFC3339))
		}
		return fromUnix(text, number)
	}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, strings.Replace(text, " ", "T", 1)); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("time %.64q: %s", text, want)
}

func fromUnix(text string, number int64) (time.Time, error) {
	switch {
	case number >= unixMillisecondsMax:
		return time.Time{}, fmt.Errorf("time %.64q is too large for milliseconds; %s", text, want)
	case number >= unixMillisecondsMin:
		return time.UnixMilli(number), nil
	default:
		return time.Unix(number, 0), nil
	}
}

// parseOffset reads a sign and one or more numbers with units.
func parseOffset(text string) (time.Duration, error) {
	sign, rest := time.Duration(1), text[1:]
	if text[0] == '-' {
		sign = -1
	}
	if rest == "" {
		return 0, fmt.Errorf("no duration after %q", text)
	}
	var total time.Duration
	for rest != "" {
		end := 0
		for end < len(rest) && rest[end] >= '0' && rest[end] <= '9' {
			end++
		}
		number, err := strconv.ParseInt(rest[:end], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("no number at %q", rest)
		}
		rest = rest[end:]
		unit, size := unitOf(rest)
		if size == 0 {
			return 0, fmt.Errorf("number %d has no unit (ms, s, m, h, d, w)", number)
		}
		rest = rest[len(unit):]
		if number > int64((math.MaxInt64-total)/size) {
			return 0, fmt.Errorf("the offset is more than %d years", math.MaxInt64/(365*24*time.Hour))
		}
		total += time.Duration(number) * size
	}
	return sign * total, nil
}

func unitOf(text string) (string, time.Duration) {
	for _, unit := range units {
		if strings.HasPrefix(text, unit.name) {
			return unit.name, unit.size
		}
	}
	return "", 0
}

// ParseSince is like Parse, but reads a duration without a sign, such as 90m, as that long ago. An empty text means a day.
func ParseSince(text string, now time.Time) (time.Time, error) {
	if offset, err := parseOffset("-" + cmp.Or(text, "1d")); err == nil {
		return now.Add(offset), nil
	}
	return Parse(text, now)
}
