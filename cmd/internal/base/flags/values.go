package flags

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/internal/bytesize"
)

// ParseBool reads the booleans of all commands and settings. It accepts those of package flag and, as Pyroscope does, of YAML 1.1.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "on", "yes", "t", "1":
		return true, nil
	case "false", "off", "no", "f", "0":
		return false, nil
	}
	return false, errors.New("want true or false, on or off, yes or no")
}

// shareParser makes a duration, a boolean or a number of BYTES that was declared with package flag accept what settings accept.
func shareParser(f *flag.Flag) {
	standard, ok := f.Value.(flag.Getter)
	if !ok {
		return
	}
	switch standard.Get().(type) {
	case time.Duration:
		f.Value = shared[time.Duration]{standard, timearg.ParseDuration}
	case bool:
		f.Value = shared[bool]{standard, ParseBool}
	case int, int64, uint, uint64:
		if strings.HasPrefix(f.Usage, "`BYTES`") {
			f.Value = shared[int64]{standard, bytesize.Parse}
		}
	}
}

// shared is a value of package flag with a parser that accepts more.
type shared[T any] struct {
	flag.Value
	parse func(string) (T, error)
}

// Set tries package flag first, so that a number such as 0x400 keeps its meaning.
func (s shared[T]) Set(text string) error {
	if s.Value.Set(text) == nil {
		return nil
	}
	value, err := s.parse(text)
	if err != nil {
		return err
	}
	return s.Value.Set(fmt.Sprint(value))
}

// IsBoolFlag allows a boolean flag to be given without a value.
func (s shared[T]) IsBoolFlag() bool { return IsSwitch(&flag.Flag{Value: s.Value}) }

// List is a flag that may be repeated and whose values may be comma separated.
// Empty elements are dropped.
type List []string

// Set appends the comma-separated elements of value.
func (l *List) Set(value string) error {
	for element := range strings.SplitSeq(value, ",") {
		element = strings.TrimSpace(element)
		if element != "" {
			*l = append(*l, element)
		}
	}
	return nil
}

func (l *List) String() string { return strings.Join(*l, ",") }

// Choice is a flag with a fixed set of values.
type Choice struct {
	Value string
	among []string
}

// NewChoice makes a choice whose default is the first value.
func NewChoice(values ...string) *Choice { return &Choice{values[0], values} }

// Set accepts one of the allowed values, ignoring case.
func (c *Choice) Set(value string) error {
	i := slices.IndexFunc(c.among, func(one string) bool { return strings.EqualFold(one, value) })
	if i < 0 {
		return fmt.Errorf("want %s", strings.Join(c.among, ", "))
	}
	c.Value = c.among[i]
	return nil
}

func (c *Choice) String() string { return c.Value }

// Words returns the allowed values.
func (c *Choice) Words() []string { return c.among }

// Shard is a flag for a data shard number. IsSet distinguishes shard 0 from a missing flag.
type Shard struct {
	Value uint32
	IsSet bool
}

// Set accepts an unsigned 32-bit integer.
func (s *Shard) Set(value string) error {
	n, err := strconv.ParseUint(value, 10, 32)
	if err != nil {
		return fmt.Errorf("want a whole number from 0 to %d", uint32(math.MaxUint32))
	}
	s.Value, s.IsSet = uint32(n), true
	return nil
}

func (s *Shard) String() string {
	if !s.IsSet {
		return ""
	}
	return strconv.FormatUint(uint64(s.Value), 10)
}
