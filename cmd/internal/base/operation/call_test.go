package operation

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestHints(t *testing.T) {
	for _, c := range []struct {
		code    codes.Code
		message string
		want    string
	}{
		{codes.Unavailable, "connection error: desc = \"refused\"", "to start one, see: skerry help serve"},
		{codes.Unavailable, "connection error: desc = \"error reading server preface: EOF\"", "give its CA certificate with -tls-ca"},
		{codes.Unavailable, "connection error: desc = \"transport: authentication handshake failed: tls: " +
			"first record does not look like a TLS handshake\"", "remove the -tls-"},
		{codes.Unavailable, "group 3 has no leader", "; this may be temporary: try again"},
		{codes.Unavailable, "AddBlock: gave up: group 2: connection error: desc = \"refused\"", "; this may be temporary: try again"},
		{codes.DeadlineExceeded, "context deadline exceeded", "DEADLINE_EXCEEDED: no response within 2s: "},
		{codes.Unimplemented, "unknown service", "is it a Skerry router?"},
		{codes.Unimplemented, "unknown service skerry.admin.v1.AdminService", "set -addr to its -admin.address"},
		{codes.ResourceExhausted, "too large", "; request less data"},
		{codes.InvalidArgument, "invalid query: failed to parse label matcher: 1:2: no", "write a selector in quotes, such as"},
		{codes.NotFound, "no such block", "NOT_FOUND: no such block"},
	} {
		err := &Error{Addr: "h:1", Timeout: 2 * time.Second, Status: status.New(c.code, c.message)}
		if !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %q, want %q in it", err, c.want)
		}
	}
}

func TestAdviceIsGivenOnce(t *testing.T) {
	err := &Error{Status: status.New(codes.Unavailable, "group 2 has no quorum; see: skerry doctor")}
	if strings.Count(err.Error(), "skerry doctor") != 1 {
		t.Errorf("got %q", err)
	}
}

func TestCodeNames(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"code", codeName(codes.InvalidArgument), "INVALID_ARGUMENT"},
		{"code", codeName(codes.Canceled), "CANCELLED"},
		{"code", codeName(codes.Code(77)), "CODE(77)"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, c.got, c.want)
		}
	}
}

func TestErrorNamesAProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://user:secret@proxy.example:3128")
	t.Setenv("NO_PROXY", "direct.example")
	for _, c := range []struct{ address, message, want string }{
		{"skerry.example:9095", "connection error: refused", "through the proxy proxy.example:3128 of HTTPS_PROXY"},
		{"direct.example:9095", "connection error: refused", ""},
		{"skerry.example:9095", "group 2 has no leader", ""},
		{"direct.example:9095", "unexpected HTTP status code received from server: 502", "a proxy, load balancer or web server"},
	} {
		got := (&Error{Addr: c.address, Status: status.New(codes.Unavailable, c.message)}).Error()
		if !strings.Contains(got, c.want) || strings.Contains(got, "secret") || c.want == "" && strings.Contains(got, "proxy") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
