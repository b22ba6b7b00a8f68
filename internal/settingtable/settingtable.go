// Package settingtable declares each cluster-wide setting once. The commands' parser, the list of settings, the
// description of a change, the manual's table and the chart's schema all follow from it.
package settingtable

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skerrydb/skerry/internal/bytesize"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Kind says how a setting's value is written.
type Kind int

// All values are stored as numbers, except for a Place. A Switch is 1 for on, and a Duration is in nanoseconds.
const (
	Number Kind = iota
	OddNumber
	Duration
	Size
	// Rate is a Size per second.
	Rate
	Switch
	Mode
	Place
)

// Setting is a row of the table.
type Setting struct {
	// Name is that of a field of clusterv1.Settings, with dashes.
	Name, Meaning string
	Kind          Kind
	// Inverted is set for a Switch whose field is true for off, and has the suffix _off.
	Inverted bool
	// Min and Max bound a value that is not the Word.
	Min, Max int64
	// Word, if it is set, stands for the stored value WordValue.
	Word      string
	WordValue int64
	// Default is what a new cluster stores. Zero is the value in force while 0 is stored.
	Default, Zero int64
	// Feature is what the data format must support before a value other than 0 is stored.
	Feature clusterv1.Feature
}

func (s Setting) field() protoreflect.FieldDescriptor {
	name := strings.ReplaceAll(s.Name, "-", "_")
	if s.Inverted {
		name += "_off"
	}
	return (*clusterv1.Settings)(nil).ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
}

// Stored returns the stored number. For a Place that is the length of the text.
func (s Setting) Stored(settings *clusterv1.Settings) int64 {
	value := settings.ProtoReflect().Get(s.field())
	switch s.field().Kind() {
	case protoreflect.BoolKind:
		if value.Bool() != s.Inverted {
			return 1
		}
		return 0
	case protoreflect.EnumKind:
		return int64(value.Enum())
	case protoreflect.StringKind:
		return int64(len(value.String()))
	case protoreflect.Int64Kind:
		return value.Int()
	}
	return int64(value.Uint())
}

// Store stores a number. For a Place it clears the text.
func (s Setting) Store(settings *clusterv1.Settings, n int64) {
	value := protoreflect.ValueOfString("")
	switch s.field().Kind() {
	case protoreflect.BoolKind:
		value = protoreflect.ValueOfBool((n != 0) != s.Inverted)
	case protoreflect.EnumKind:
		value = protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
	case protoreflect.Int64Kind:
		value = protoreflect.ValueOfInt64(n)
	case protoreflect.Uint32Kind:
		value = protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Uint64Kind:
		value = protoreflect.ValueOfUint64(uint64(n))
	}
	settings.ProtoReflect().Set(s.field(), value)
}

// Value returns the value in force, as an operator would type it.
func (s Setting) Value(settings *clusterv1.Settings) string {
	stored := s.Stored(settings)
	if s.Word != "" && max(stored, -1) == s.WordValue {
		return s.Word
	}
	if s.Kind == Place {
		return settings.ProtoReflect().Get(s.field()).String()
	}
	return s.Format(cmp.Or(stored, s.Zero))
}

// Format writes a number in the way of the setting's kind.
func (s Setting) Format(n int64) string {
	switch s.Kind {
	case Duration:
		return time.Duration(n).String()
	case Size, Rate:
		return bytesize.Format(n)
	case Switch:
		return map[bool]string{true: "on", false: "off"}[n != 0]
	case Mode:
		return clusterv1.RebalanceMode(n).Word()
	}
	return strconv.FormatInt(n, 10)
}

// Changes describes the settings whose values differ.
func Changes(before, after *clusterv1.Settings) (changes []string) {
	for _, s := range All {
		if was, is := s.Value(before), s.Value(after); was != is {
			changes = append(changes, fmt.Sprintf("%s becomes %s, was %s", s.Name, is, was))
		}
	}
	// The meaning of job-bytes=auto depends on job-segments, and workers' memory depends on both.
	staysAuto := before.GetJobBytes() == 0 && after.GetJobBytes() == 0
	if was, is := before.JobBytesOrDefault(), after.JobBytesOrDefault(); staysAuto && was != is {
		changes = append(changes, fmt.Sprintf("job-bytes becomes %s for segments, was %s", sizeLimit(is), sizeLimit(was)))
	}
	if len(changes) == 0 {
		return []string{"the effective settings do not change"}
	}
	return changes
}

// CheckNewPlace refuses a backup location with a query string, which is usually a signature. It would give no access,
// and everything that shows the location would reveal it. Locations that are in use stay valid, so that their backups
// continue and can be restored: there the query string is part of the prefix.
func CheckNewPlace(place string) error {
	if strings.Contains(place, "://") && strings.Contains(place, "?") {
		return errors.New("want a URL without ? and a signature (credentials come from the -storage settings)")
	}
	return nil
}

func sizeLimit(n uint64) string {
	if n == 0 {
		return "unlimited"
	}
	return bytesize.Format(int64(n))
}
