package statuspage

import (
	"fmt"
	"html/template"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/internal/shell"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
)

// functions are what templates may call.
var functions = template.FuncMap{
	"count": output.Thousands, "size": output.Size, "plural": plural, "short": output.Short, "span": span, "text": text,
	"number": number, "percent": percent, "tenantLink": tenantLink, "quoted": shell.Quote,
	"length": func(n int) string { return output.Thousands(uint64(n)) },
	"nanos":  func(d int64) string { return span(time.Duration(d)) },
	"millis": func(at int64) string { return moment(time.UnixMilli(at)) },
	"cutoff": func(at uint64) string { return moment(time.UnixMilli(int64(at))) },
	"limit":  usage.LimitText, "moment": moment, "plain": netfault.Plain, "phrases": shell.Split, "sentence": diagnosis.Sentence,
	"kinds": func() []events.Kind { return events.Kinds },
	"ago":   ago, "seconds": func(s float64) string { return span(time.Duration(s * float64(time.Second))) },
}

// zeroUnit matches a last unit whose value is zero, such as the "0h" of "90d0h", so that span can drop it.
var zeroUnit = regexp.MustCompile(`([a-z])0[a-z]$`)

func span(d time.Duration) string {
	if d < time.Second {
		return number(max(d.Seconds(), 0)*1000) + " ms"
	}
	return zeroUnit.ReplaceAllString(output.Span(d), "$1")
}

// ago formats how long ago an event happened, given the event's time in Unix nanoseconds. It returns a dash if that time is 0.
func ago(now time.Time, at int64) string {
	if at == 0 {
		return "–"
	}
	return output.Span(max(now.Sub(time.Unix(0, at)), 0).Round(time.Second))
}

func plural(n uint64, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return output.Thousands(n) + " " + thing
}

func moment(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05") }

// number formats a value with about three significant digits.
func number(x float64) string {
	switch {
	case x >= 100:
		return output.Thousands(uint64(x + 0.5))
	case x < 0.005:
		return "0"
	case x >= 1:
		return strings.TrimSuffix(fmt.Sprintf("%.1f", x), ".0")
	}
	return fmt.Sprintf("%.2f", x)
}

func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) }

// text escapes control characters, so that a name cannot hide or reorder the text next to it.
func text(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) {
		return strconv.Quote(s)
	}
	return s
}

func tenantLink(tenant string) string { return "tenant?" + url.Values{"name": {tenant}}.Encode() }

// enumWord turns NODE_STATE_UP into "up".
func enumWord(value fmt.Stringer, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value.String(), prefix)), "_", " ")
}
