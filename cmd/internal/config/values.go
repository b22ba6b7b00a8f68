package config

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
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

// parseInto leaves a setting as it is if the text is wrong, so that the checks of its range report no second error.
func parseInto[T any](to *T, parse func(string) (T, error), text string) error {
	value, err := parse(text)
	if err == nil {
		*to = value
	}
	return err
}

type toggle bool

func (v *toggle) Set(s string) error { return parseInto((*bool)(v), flags.ParseBool, s) }
func (v *toggle) String() string     { return strconv.FormatBool(bool(*v)) }

// IsBoolFlag allows the flag to be given without a value.
func (v *toggle) IsBoolFlag() bool { return true }

type duration time.Duration

func (v *duration) Set(s string) error {
	return parseInto((*time.Duration)(v), timearg.ParseDuration, s)
}
func (v *duration) String() string { return time.Duration(*v).String() }

type byteCount int64

func (v *byteCount) Set(s string) error { return parseInto((*int64)(v), bytesize.Parse, s) }
func (v *byteCount) String() string     { return bytesize.Format(int64(*v)) }

// period is a duration that is printed in days if it can be.
type period time.Duration

func (v *period) Set(s string) error { return (*duration)(v).Set(s) }

// Period returns a flag.Value for a duration that is printed in days if it can be, such as 31d.
func Period(d *time.Duration) flag.Value { return (*period)(d) }

func (v *period) String() string {
	const day = 24 * time.Hour
	if d := time.Duration(*v); d > 0 && d%day == 0 {
		return strconv.Itoa(int(d/day)) + "d"
	}
	return time.Duration(*v).String()
}
