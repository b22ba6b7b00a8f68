package timearg

import (
	"strings"
	"testing"
	"time"
)

var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"now":                       "2026-03-01T12:00:00Z",
		"-1h":                       "2026-03-01T11:00:00Z",
		"1h":                        "2026-03-01T11:00:00Z",
		"1.5d":                      "2026-02-28T00:00:00Z",
		"now-1h":                    "2026-03-01T11:00:00Z",
		"now+5m":                    "2026-03-01T12:05:00Z",
		"+5m":                       "2026-03-01T12:05:00Z",
		"-1d":                       "2026-02-28T12:00:00Z",
		"-2w":                       "2026-02-15T12:00:00Z",
		"-1d12h30m":                 "2026-02-27T23:30:00Z",
		"-1500ms":                   "2026-03-01T11:59:58.5Z",
		"2026-01-31T12:00:00Z":      "2026-01-31T12:00:00Z",
		"2026-01-31T12:00:00+02:00": "2026-01-31T10:00:00Z",
		"2026-01-31T12:00:00.125Z":  "2026-01-31T12:00:00.125Z",
		"2026-01-31":                "2026-01-31T00:00:00Z",
		"2026-01-31T12:30":          "2026-01-31T12:30:00Z",
		"2026-01-31 12:30:05":       "2026-01-31T12:30:05Z",
		"2026-01-31 12:30:05 UTC":   "2026-01-31T12:30:05Z",
		"2026-01-31 12:30 UTC":      "2026-01-31T12:30:00Z",
		"2026-01-31 12:30:05.5":     "2026-01-31T12:30:05.5Z",
		"2026-01-31 12:30+02:00":    "2026-01-31T10:30:00Z",
		"0":                         "1970-01-01T00:00:00Z",
		"1735787040":                "2025-01-02T03:04:00Z",
		"1735787040125":             "2025-01-02T03:04:00.125Z",
	} {
		got, err := Parse(text, now)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("%s: got %v, want %s", text, got.UTC(), want)
		}
	}
}

func TestParseRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"":                       "want now",
		"1x":                     "want now",
		"now1h":                  "want now",
		"yesterday":              "want now",
		"2026-1-31":              "want now",
		"31.01.2026":             "want now",
		"01/02/2026":             "want now",
		"20260131":               "write 2026-01-31 or 1970-08-23T11:48:51Z",
		"-":                      "with its unit",
		"now-":                   "with its unit",
		"-5":                     "with its unit",
		"-5x":                    "with its unit",
		"-h":                     "with its unit",
		"-1h-1m":                 "with its unit",
		"nowish":                 "want now",
		"1735787040000000000":    "too large",
		"-99999w":                "years",
		"-99999999999999999999w": "with its unit",
		"-106751d23h48m":         "years",
	} {
		if got, err := Parse(text, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, %v; want an error with %q", text, got, err, want)
		}
	}
}

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "1d": day, "1.5d": 36 * time.Hour, "1y2w3d4h": 382*day + 4*time.Hour, "1h1d": 25 * time.Hour,
		"-1d12h": -36 * time.Hour, "1d+5h": 29 * time.Hour, "1d0": day, "292y": 292 * 365 * day,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%s: got %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"+5s", "-1h30m", ".5s", "1.s", "1.5h", "3µs", "3us2ns", "1m1ms", "-0", "2562047h47m16.854775807s"} {
		want, _ := time.ParseDuration(text)
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%s: got %v, %v; package time reads %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-", "5", "d", "1d5", "1d-1h", "--1h", "1 d", " 1d", "1day", "1D", "1..5d", "1h-", "293y", "200y200y"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}
