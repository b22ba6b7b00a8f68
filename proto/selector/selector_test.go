package selector_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/proto/selector"
)

// Servers reserve memory by this estimate, so it must not be far below what compiling allocates.
func TestCompiledBytes(t *testing.T) {
	for _, expression := range []string{strings.Repeat(".{1000}", 20), strings.Repeat("(a|bc){200}", 20), strings.Repeat(`\\pL`, 100)} {
		text := `{a=~"` + expression + `"}`
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := selector.Parse(text)
		runtime.ReadMemStats(&after)
		took, estimated := int64(after.TotalAlloc-before.TotalAlloc), selector.CompiledBytes(text)
		t.Logf("%.20s: allocated %d bytes, estimated %d", text, took, estimated)
		if err != nil || estimated < took/2 || estimated > 10*took {
			t.Errorf("%.20s: allocated %d bytes, estimated %d: %v", text, took, estimated, err)
		}
	}
}

func TestParse(t *testing.T) {
	for text, matchers := range map[string]int{
		`{}`: 0, `{a="b"}`: 1, `{a="b",c!="d",e=~"f|g",h!~"i.*"}`: 4, `{a="b",}`: 1,
		"{a='b',c=`d`}": 2, `{a=~"[a-z0-9]{5,64}-.{10}",b!~"(?i)(\\pL|\\d){1,100}"}`: 2, `{a=~"` + strings.Repeat("abcdefg|", 8000) + `x"}`: 1,
		`{"utf-8.name"="x"}`: 1, `{a.b="c"}`: 1, `metric`: 1, `{"metric"}`: 1, `metric{a="b"}`: 2,
	} {
		parsed, err := selector.Parse(text)
		if err != nil || len(parsed) != matchers {
			t.Errorf("%s: %v, %v, want %d matchers", text, parsed, err, matchers)
		}
	}
	for _, text := range []string{
		``, ` `, `{a=b}`, `{a-b="c"}`, `{a=~"("}`, `{a="b"}[5m]`, `{a="b" or c="d"}`, `{,}`, `{`, `{a="b"} offset 5m`, "{a=\"\xff\"}",
		`{a="` + strings.Repeat("x", selector.MaxBytes) + `"}`,
		// These selectors would take too much memory when compiled.
		`{` + strings.Repeat(`a=~"(`+strings.Repeat("a", 3300)+`){1000}",`, 18) + `}`,
		`{a!~"` + strings.Repeat("a{1000}", 9000) + `"}`, `{a=~'` + strings.Repeat("a{1000}", 9000) + `'}`,
		"{\"b\"=~`" + strings.Repeat(`\pL`, 20_000) + "`}", `{a=~"(?i)` + strings.Repeat(`[^\\P{Greek}]`, 4000) + `"}`,
	} {
		if parsed, err := selector.Parse(text); !errors.Is(err, selector.ErrInvalid) {
			t.Errorf("%.40q: %v, %v", text, parsed, err)
		}
	}
}

func TestErrorsShowTheMistake(t *testing.T) {
	for text, want := range map[string]string{
		`{a=b}`:         "the selector has a mistake at `b}`: want {",
		`{a="é" c="d"}`: "the selector has a mistake at `c=\"d\"}`: want {",
		`{a=“b”}`:       "the selector has a mistake at `“b”}`: want {",
		"{a=\x1b}":      `the selector has a mistake at "\x1b}": want {`,
		`{a="b"`:        "the selector is incomplete: want {",
		``:              "the selector is incomplete: want {",
		`{a=~"("}`:      "a regular expression is invalid: missing closing )",
	} {
		if _, err := selector.Parse(text); !strings.HasPrefix(fmt.Sprint(err), selector.ErrInvalid.Error()+": "+want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{`{}`, `{a="b"}`, `{a=~"(a|b)*",}`, "{\x00", `x{y!~"z"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := selector.Parse(text)
		if err != nil && !errors.Is(err, selector.ErrInvalid) {
			t.Fatalf("%q: %v", text, err)
		}
		for _, matcher := range parsed {
			matcher.Matches(text)
		}
	})
}

// A selector with one equality takes a shortcut, and the same selector with a trailing space does not.
func TestTheShortcutAgreesWithTheParser(t *testing.T) {
	for _, name := range []string{"service_name", "__name__", "sum", "NaN", "_", "1a", "a.b", "", `a="b",c`, "{a"} {
		for c := range rune(0x100) {
			text := "{" + name + `="a` + string(c) + `n"}`
			short, shortErr := selector.Parse(text)
			full, fullErr := selector.Parse(text + " ")
			if fmt.Sprint(short) != fmt.Sprint(full) || (shortErr == nil) != (fullErr == nil) {
				t.Errorf("%q: got %v, %v; want %v, %v", text, short, shortErr, full, fullErr)
			}
		}
	}
}
