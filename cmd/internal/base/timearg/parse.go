// Package timearg parses the times and durations of all commands and settings. It never reads the clock: the caller passes
// the current time.
package timearg

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Integers of at least unixMillisecondsMin are read as Unix milliseconds instead of seconds. This value is in 1973 if read as
// milliseconds, but in the year 5138 if read as seconds.
const unixMillisecondsMin = 100_000_000_000

// Integers from unixMillisecondsMax up are rejected. They are too large for milliseconds, and are probably nanoseconds.
const unixMillisecondsMax = 100_000_000_000_000

const want = "want now, 1h or -1h for an hour ago, now-2d, 2026-01-31, 2026-01-31T12:00:00Z, or Unix seconds or milliseconds"

// layouts are RFC 3339 and its shortened forms. A time without a zone is UTC, like all times that skerry prints.
var layouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}

// Parse accepts "now", a duration before now (1h, -1h, now-1d12h) or after it (+5m, now+5m), RFC 3339, and Unix seconds or
// milliseconds. RFC 3339 may be shortened, down to a date, which means the start of that day. It also accepts
// times as Skerry prints them, such as 2026-01-31 12:00:00 UTC.
func Parse(text string, now time.Time) (time.Time, error) {
	offset, relative := strings.CutPrefix(text, "now")
	if relative && offset == "" {
		return now, nil
	}
	if strings.HasPrefix(offset, "-") || strings.HasPrefix(offset, "+") {
		d, err := ParseDuration(offset)
		if err != nil {
			return time.Time{}, fmt.Errorf("time %.64q: %w", text, err)
		}
		return now.Add(d), nil
	}
	if number, err := strconv.ParseInt(text, 10, 64); err == nil {
		if date, err := time.Parse("20060102", text); err == nil {
			return time.Time{}, fmt.Errorf("time %s is ambiguous, it may be a date or Unix seconds: write %s or %s",
				text, date.Format(time.DateOnly), time.Unix(number, 0).UTC().Format(time.RFC3339))
		}
		switch {
		case number >= unixMillisecondsMax:
			return time.Time{}, fmt.Errorf("time %.64q is too large for milliseconds; %s", text, want)
		case number >= unixMillisecondsMin:
			return time.UnixMilli(number), nil
		}
		return time.Unix(number, 0), nil
	}
	if ago, err := ParseDuration(text); err == nil {
		return now.Add(-ago), nil
	}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, strings.Replace(strings.TrimSuffix(text, " UTC"), " ", "T", 1)); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("time %.64q: %s", text, want)
}

// ParseSince is like Parse, but an empty text means a day ago.
func ParseSince(text string, now time.Time) (time.Time, error) {
	return Parse(cmp.Or(text, "1d"), now)
}

var (
	// term matches one number of a duration, and its unit.
	term = regexp.MustCompile(`([+-]?[0-9.]+)([^0-9.+-]*)`)
	// hoursIn has the units that package time lacks.
	hoursIn = map[string]time.Duration{"d": 24, "w": 7 * 24, "y": 365 * 24}

	errDuration = errors.New("want a duration with its unit, such as 10s, 1h30m or 7d")
)

// ParseDuration is like time.ParseDuration, but also accepts days (d), weeks (w) and years of 365 days (y).
func ParseDuration(text string) (time.Duration, error) {
	terms, negative := strings.CutPrefix(text, "-")
	if terms == "" || term.ReplaceAllString(terms, "") != "" {
		return 0, errDuration
	}
	var total time.Duration
	for _, match := range term.FindAllStringSubmatch(terms, -1) {
		number, unit, factor := match[1], match[2], time.Duration(1)
		if hours, long := hoursIn[unit]; long {
			unit, factor = "h", hours
		}
		d, err := time.ParseDuration(number + unit)
		if err != nil || d < 0 {
			return 0, errDuration
		}
		if d > (math.MaxInt64-total)/factor {
			return 0, errors.New("want a duration of at most 292 years")
		}
		total += d * factor
	}
	if negative {
		return -total, nil
	}
	return total, nil
}
