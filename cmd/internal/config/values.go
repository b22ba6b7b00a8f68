package config

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/bytesize"
)

type text string

func (v *text) Set(s string) error { *v = text(s); return nil }
func (v *text) String() string     { return string(*v) }

// word is a setting with a fixed set of lower-case values. Input is case-insensitive.
type word struct {
	value *string
	among []string
}

func oneOf(v *string, among ...string) *word { return &word{v, among} }

func (v *word) Set(s string) error { *v.value = strings.ToLower(s); return nil }
func (v *word) String() string     { return *v.value }

// Words returns the allowed values.
func (v *word) Words() []string { return v.among }

func (v *word) check() error {
	if !slices.Contains(v.among, *v.value) {
		return fmt.Errorf("want one of %s", strings.Join(v.among, ", "))
	}
	return nil
}

// list is a comma-separated list of strings.
type list []string

func (v *list) Set(s string) error {
	*v = nil
	if strings.TrimSpace(s) == "" {
		return nil
	}
	for _, part := range strings.Split(s, ",") {
		part = strings.TrimSpace(part)
		if part == "" {
			return errors.New("the comma-separated list has an empty item")
		}
		*v = append(*v, part)
	}
	return nil
}

func (v *list) String() string { return strings.Join(*v, ",") }

// fileList is a comma-separated list of file names. It is not split here, because a single name may contain a comma.
type fileList string

func (v *fileList) Set(s string) error { *v = fileList(s); return nil }
func (v *fileList) String() string     { return string(*v) }

type number int

func (v *number) Set(s string) error {
	n, err := strconv.Atoi(s)
	if err != nil {
		return errors.New("want a whole number")
	}
	*v = number(n)
	return nil
}

func (v *number) String() string { return strconv.Itoa(int(*v)) }

type toggle bool

func (v *toggle) Set(s string) error {
	// Accept the booleans of YAML 1.1, as Pyroscope does.
	switch strings.ToLower(s) {
	case "yes", "on":
		s = "true"
	case "no", "off":
		s = "false"
	}
	on, err := strconv.ParseBool(s)
	if err != nil {
		return errors.New("want true or false")
	}
	*v = toggle(on)
	return nil
}

func (v *toggle) String() string { return strconv.FormatBool(bool(*v)) }

// IsBoolFlag allows the flag to be given without a value.
func (v *toggle) IsBoolFlag() bool { return true }

type duration time.Duration

func (v *duration) Set(s string) error {
	d, err := time.ParseDuration(s)
	if err != nil {
		return errors.New("want a duration with its unit, such as 10s or 1m30s")
	}
	*v = duration(d)
	return nil
}

func (v *duration) String() string { return time.Duration(*v).String() }

type byteCount int64

func (v *byteCount) Set(s string) error {
	n, err := bytesize.Parse(s)
	if err != nil {
		return err
	}
	*v = byteCount(n)
	return nil
}

func (v *byteCount) String() string { return bytesize.Format(int64(*v)) }

// period is a duration that also accepts years (365 days), weeks and days, in that order, before Go's usual units.
type period time.Duration

var longUnits = []struct {
	suffix byte
	size   time.Duration
}{{'y', 365 * 24 * time.Hour}, {'w', 7 * 24 * time.Hour}, {'d', 24 * time.Hour}}

func (v *period) Set(s string) error {
	fault := errors.New("want a period with its unit, such as 31d, 2w or 36h")
	if s == "" {
		return fault
	}
	var total time.Duration
	rest := s
	for _, unit := range longUnits {
		at := strings.IndexByte(rest, unit.suffix)
		if at < 0 {
			continue
		}
		n, err := strconv.ParseUint(rest[:at], 10, 32)
		if err != nil {
			return fault
		}
		if n > uint64((math.MaxInt64-total)/unit.size) {
			return errors.New("the period is more than 290 years")
		}
		total, rest = total+time.Duration(n)*unit.size, rest[at+1:]
	}
	if rest != "" {
		d, err := time.ParseDuration(rest)
		if err != nil || rest != s && d < 0 || d > math.MaxInt64-total {
			return fault
		}
		total += d
	}
	*v = period(total)
	return nil
}

// Period returns a flag.Value for a duration that also accepts long units, such as 31d or 2w.
func Period(d *time.Duration) flag.Value { return (*period)(d) }

func (v *period) String() string {
	const day = 24 * time.Hour
	if d := time.Duration(*v); d > 0 && d%day == 0 {
		return strconv.Itoa(int(d/day)) + "d"
	}
	return time.Duration(*v).String()
}
