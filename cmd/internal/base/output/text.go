package output

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/internal/words"
)

// OneLine makes untrusted text, such as a server's error, safe to print on one terminal line.
func OneLine(text string) string { return netfault.OneLine(text) }

// Printable prepares text for a table cell. It shows an empty string as a dash, and quotes text with control characters. Newlines
// are kept, because they separate the lines of a cell.
func Printable(text string) string {
	if text == "" {
		return "-"
	}
	if strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

var sizeUnits = []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}

// Size formats a byte count in the largest unit that fits, such as 1.5 KiB.
func Size(bytes uint64) string {
	value, unit := float64(bytes), 0
	for value >= 1024 && unit+1 < len(sizeUnits) {
		value, unit = value/1024, unit+1
	}
	if unit == 0 {
		return fmt.Sprintf("%d B", bytes)
	}
	return fmt.Sprintf("%.1f %s", value, sizeUnits[unit])
}

// Thousands writes 1234567 as 1,234,567.
func Thousands(n uint64) string {
	digits := strconv.FormatUint(n, 10)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}

// ClearLine is the escape sequence that erases the progress line, so that other output can be written.
const ClearLine = "\r\x1b[K"

// ProgressInterval is the minimum time between two redraws of the progress line.
const ProgressInterval = 200 * time.Millisecond

// Roughly rounds a duration for display.
func Roughly(d time.Duration) time.Duration {
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(100 * time.Millisecond)
}

// Plural formats a count with its noun, such as "1 block" or "2 blocks".
func Plural(n uint64, thing string) string { return operation.Plural(n, thing) }

// Age formats how long ago an event happened. Both times are in Unix nanoseconds. It returns "" if the event's time is 0.
func Age(now, at int64) string {
	if at == 0 {
		return ""
	}
	if now == 0 {
		now = time.Now().UnixNano()
	}
	return Span(time.Duration(max(0, now-at)))
}

// Span writes a duration with two units at most.
func Span(d time.Duration) string { return words.Span(d) }

// Moment formats Unix nanoseconds as RFC 3339. It returns "" for 0.
func Moment(at int64) string {
	if at == 0 {
		return ""
	}
	return time.Unix(0, at).UTC().Format(time.RFC3339Nano)
}

// Short abbreviates a node id for display.
func Short(id string) string {
	const digits = 8
	return id[:min(len(id), digits)]
}

// ImportLineInterval is the interval between progress lines when the output is not a terminal.
const ImportLineInterval = 10 * time.Second

// QuoteForBash escapes text for bash. The parameter quote is the quote character that is open where the text will be inserted, or
// 0. The boolean result is false if the text cannot be written inside such quotes.
func QuoteForBash(text string, quote byte) (string, bool) {
	var quoted strings.Builder
	for i := range len(text) {
		letter := text[i]
		switch quote {
		case '\'':
			if letter == '\'' {
				return "", false
			}
		case '"':
			if letter == '!' { // would trigger history expansion
				return "", false
			}
			if strings.IndexByte("$`\"\\", letter) >= 0 {
				quoted.WriteByte('\\')
			}
		default:
			if letter < 0x80 && !isWordLetter(letter) {
				quoted.WriteByte('\\')
			}
		}
		quoted.WriteByte(letter)
	}
	return quoted.String(), true
}

// isWordLetter reports whether a character never needs escaping in bash.
func isWordLetter(letter byte) bool {
	return letter >= 'a' && letter <= 'z' || letter >= 'A' && letter <= 'Z' || letter >= '0' && letter <= '9' ||
		strings.IndexByte("-_./:=,@%+", letter) >= 0
}

// EnumName returns the name of an enum value in lower case, without the enum's prefix.
func EnumName(name, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(name, prefix))
}

// Plan formats the cluster's planned next steps. It returns "" if there are none.
func Plan(before string, plan []string, after string) string {
	if len(plan) == 0 {
		return ""
	}
	text := before + "next:\n\n"
	for _, line := range plan {
		text += "  " + OneLine(line) + "\n"
	}
	return text + after
}
