// Package netfault words what gRPC says about connections for people.
package netfault

import (
	"regexp"
	"strconv"
	"strings"
)

// What a server is that answers, but not as it should. Plain writes these, so a caller can
// look for them to tell what to do.
const (
	Closed  = "the server closed the connection at once, as one does that speaks TLS"
	NoTLS   = "the server speaks no TLS"
	NotGRPC = "the server speaks HTTP/1.1, not gRPC"
)

var (
	// gRPC quotes what it wraps.
	connection = regexp.MustCompile(`connection error: desc = ("(?:[^"\\]|\\.)*")`)
	code       = regexp.MustCompile(`rpc error: code = (\w+) desc = `)
	// With the address that the connection came from, if it was chosen.
	dialled = regexp.MustCompile(`dial tcp (?:[^\s>]+->)?(\S+): (?:connect: )?`)
	closed  = regexp.MustCompile(`error reading server preface: (?:EOF|connection reset by peer|read tcp \S+: read: connection reset by peer)`)
	http1   = regexp.MustCompile(`error reading server preface: http2: .*HTTP/1\.1 header`)
)

// Plain takes gRPC's own words out of the text of an error, wherever they stand: what is
// left says which address failed, and why.
func Plain(text string) string {
	if !strings.Contains(text, "desc = ") && !strings.Contains(text, "dial tcp") && !strings.Contains(text, "server preface") {
		return text // as nearly all are, in long tables
	}
	text = code.ReplaceAllString(text, "")
	text = connection.ReplaceAllStringFunc(text, func(found string) string {
		inner, err := strconv.Unquote(connection.FindStringSubmatch(found)[1])
		if err != nil {
			return found
		}
		return inner
	})
	text = strings.NewReplacer(
		"transport: Error while dialing: ", "",
		"transport: authentication handshake failed: ", "",
		"dial tcp: lookup ", "lookup ",
		"tls: first record does not look like a TLS handshake", NoTLS,
	).Replace(text)
	for _, found := range dialled.FindAllStringSubmatch(text, -1) {
		// Who called may have named the address, too.
		text = strings.Replace(text, found[1]+": "+found[0], found[0], 1)
	}
	text = dialled.ReplaceAllString(text, "$1: ")
	text = closed.ReplaceAllString(text, Closed)
	return http1.ReplaceAllString(text, NotGRPC)
}

// OneLine is Plain for a text that must fit on one line and have no control characters.
func OneLine(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case r < ' ' || r == 0x7f || r >= 0x80 && r < 0xa0:
			return '?'
		}
		return r
	}, strings.TrimSpace(Plain(text)))
}
