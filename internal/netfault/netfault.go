// Package netfault rewrites gRPC's connection errors into readable messages.
package netfault

import (
	"regexp"
	"strconv"
	"strings"
)

// These messages describe a server that uses a different protocol than the client expects. Plain uses them in the text that it
// returns, so a caller can search that text for them and add advice.
const (
	Closed  = "the server closed the connection at once, which may mean that it expects TLS"
	NoTLS   = "the server does not use TLS"
	NotGRPC = "the server speaks HTTP/1.1, not gRPC"
)

var (
	// gRPC puts the inner error in quotes.
	connection = regexp.MustCompile(`connection error: desc = ("(?:[^"\\]|\\.)*")`)
	code       = regexp.MustCompile(`rpc error: code = (\w+) desc = `)
	// A dial error has "LOCAL->" in front of the remote address if the dialer had a local address set.
	dialled = regexp.MustCompile(`dial tcp (?:[^\s>]+->)?(\S+): (?:connect: )?`)
	closed  = regexp.MustCompile(`error reading server preface: (?:EOF|connection reset by peer|read tcp \S+: read: connection reset by peer)`)
	http1   = regexp.MustCompile(`error reading server preface: http2: .*HTTP/1\.1 header`)
)

// Plain removes gRPC's boilerplate from an error text. What remains says which address failed, and why.
func Plain(text string) string {
	if !strings.Contains(text, "desc = ") && !strings.Contains(text, "dial tcp") && !strings.Contains(text, "server preface") {
		return text // fast path: most texts in long tables have nothing to remove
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
		// The caller's own message may already name the address, so remove the duplicate.
		text = strings.Replace(text, found[1]+": "+found[0], found[0], 1)
	}
	text = dialled.ReplaceAllString(text, "$1: ")
	text = closed.ReplaceAllString(text, Closed)
	return http1.ReplaceAllString(text, NotGRPC)
}

// OneLine is like Plain, but also replaces line breaks and other control characters.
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
