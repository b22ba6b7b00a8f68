// Package operation has the errors of an operation on a cluster, which commands share with the packages that do their work.
package operation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/net/http/httpproxy"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/internal/words"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// Call makes one call to the server at an address. Its error includes advice for the user.
func Call[Request, Response any](ctx context.Context, address string, timeout time.Duration,
	method func(context.Context, *Request, ...grpc.CallOption) (*Response, error), request *Request, options ...grpc.CallOption,
) (*Response, error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := method(limited, request, options...)
	if err == nil {
		return response, nil
	}
	if ctx.Err() != nil {
		return nil, ErrInterrupted
	}
	return nil, &Error{Addr: address, Timeout: timeout, Status: status.Convert(err)}
}

// ErrInterrupted is the error of a call that was cancelled by a signal.
var ErrInterrupted = errors.New("interrupted")

// Error is a failed call, with a message for the user.
type Error struct {
	Addr    string
	Timeout time.Duration
	Status  *status.Status
}

func (e *Error) Error() string {
	if e.Status.Code() == codes.DeadlineExceeded {
		return codeName(codes.DeadlineExceeded) + ": " + e.Hint() + e.proxy() // gRPC's own message adds nothing to the code
	}
	if hint := e.Hint(); hint != "" {
		return e.Short() + "; " + hint
	}
	return e.Short()
}

// Short returns the message without the hint.
func (e *Error) Short() string {
	return codeName(e.Status.Code()) + ": " + netfault.Plain(e.Status.Message()) + e.proxy()
}

// proxyErrors are the starts of the messages that gRPC makes of an HTTP error, and of those that Envoy sends.
var proxyErrors = []string{"unexpected HTTP status code", "upstream ", "no healthy upstream"}

// proxy names a proxy that may have caused the error. gRPC obeys HTTPS_PROXY even without TLS, which users rarely expect.
func (e *Error) proxy() string {
	message := e.Status.Message()
	if slices.ContainsFunc(proxyErrors, func(start string) bool { return strings.HasPrefix(message, start) }) {
		return fmt.Sprintf(" (a proxy, load balancer or web server at %s has responded, not Skerry)", e.Addr)
	}
	proxy, _ := httpproxy.FromEnvironment().ProxyFunc()(&url.URL{Scheme: "https", Host: e.Addr})
	if proxy == nil || !e.Unreachable() && e.Status.Code() != codes.DeadlineExceeded {
		return ""
	}
	return fmt.Sprintf(" (the call went through the proxy %s of HTTPS_PROXY; to connect directly, add the host to NO_PROXY)", proxy.Host)
}

// Hint returns advice on what to do about the error. It may be empty.
func (e *Error) Hint() string {
	switch e.Status.Code() {
	case codes.Unavailable:
		if e.Unreachable() {
			return cmp.Or(OtherProtocol(e.Status.Message()),
				fmt.Sprintf("is a router listening on %s? to start one, see: skerry help serve", e.Addr))
		}
		if e.Unfounded() || strings.HasSuffix(e.Status.Message(), "see: skerry doctor") {
			return "" // the server's message already has advice
		}
		return "this may be temporary: try again, and see: skerry doctor"
	case codes.DeadlineExceeded:
		return fmt.Sprintf("no response within %s: raise -timeout, or see: skerry doctor", e.Timeout)
	case codes.Unauthenticated:
		return "authenticate with -token-file, or with -tls-cert and -tls-key"
	case codes.Unimplemented:
		if strings.HasPrefix(e.Status.Message(), "unknown method") {
			return fmt.Sprintf("%s runs an older release: upgrade it", e.Addr)
		}
		if _, referred := signpost.In(e.Status); referred {
			return "run the command on a machine that can reach that address; " +
				"with TLS, the server's certificate must be valid for the host in that address, or for the name in -tls-server-name"
		}
		if servesNoOperators(e.Status) {
			return fmt.Sprintf("%s does not serve the admin API: if it is a Skerry router, set -addr to its -admin.address, or else to a node's -node.address", e.Addr)
		}
		return fmt.Sprintf("%s serves another API: is it a Skerry router?", e.Addr)
	case codes.ResourceExhausted:
		return "request less data, or try again later"
	case codes.InvalidArgument:
		if strings.Contains(e.Status.Message(), "no action that this release") {
			return "finish the upgrade first"
		}
		if strings.Contains(e.Status.Message(), selector.ErrInvalid.Error()) {
			return `write a selector in quotes, such as '{service_name="cart"}'`
		}
	}
	return ""
}

// Unfounded reports whether the call failed because no cluster has been created yet: all nodes that the router reaches are still
// waiting for skerry init.
func (e *Error) Unfounded() bool {
	return e.Status.Code() == codes.Unavailable && strings.HasPrefix(e.Status.Message(), nodev1.NoClusterText)
}

// Unreachable reports whether the connection to the server failed. The gRPC code cannot show this, because a server that is
// reachable but cannot reach other nodes returns the same code. So Unreachable checks the start of the message.
func (e *Error) Unreachable() bool {
	prefixes := []string{"connection error", "connection refused", "name resolver error", "error reading server preface", signpost.NoneWorks}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Status.Message(), prefix) })
}

// Unsent reports whether the call has reached no handler, because there was no connection or access was denied.
func (e *Error) Unsent() bool {
	broken := strings.Contains(e.Status.Message(), "error reading from server") || strings.Contains(e.Status.Message(), "is closing")
	return (e.Unreachable() && !broken) || e.Status.Code() == codes.PermissionDenied || e.Status.Code() == codes.Unauthenticated
}

// OtherProtocol returns advice for a connection error that is caused by a TLS or protocol mismatch. For other errors it returns
// "".
func OtherProtocol(fault string) string {
	switch plain := netfault.Plain(fault); {
	case strings.Contains(plain, netfault.Closed):
		return "if the server uses TLS, give its CA certificate with -tls-ca"
	case strings.Contains(plain, netfault.NoTLS):
		return "use -plaintext, or remove the -tls-... flags and unset SKERRY_TLS_..."
	case strings.Contains(plain, netfault.NotGRPC):
		return "use the server's gRPC port, not the port of -http.address"
	case strings.Contains(plain, "certificate is refused"):
		return "set -tls-ca to the CA that signed the certificate; if the certificate does not list this host, set -tls-server-name to a name that it lists"
	case strings.Contains(plain, "tls: certificate required"):
		return "give a client certificate with -tls-cert and -tls-key"
	}
	return ""
}

// codeName formats a code as gRPC's documentation does, such as INVALID_ARGUMENT.
func codeName(code codes.Code) string {
	if code == codes.Canceled {
		return "CANCELLED"
	}
	var name strings.Builder
	for i, r := range code.String() {
		if i > 0 && unicode.IsUpper(r) {
			name.WriteByte('_')
		}
		name.WriteRune(unicode.ToUpper(r))
	}
	return name.String()
}

// servesNoOperators reports whether the status means that the server has no admin API.
func servesNoOperators(s *status.Status) bool {
	return s.Code() == codes.Unimplemented && strings.HasPrefix(s.Message(), "unknown service skerry.admin.")
}

// IncompleteTrailer is the trailer that a server sets on each response while its restored index has not caught up with the bucket.
const IncompleteTrailer = "skerry-incomplete"

// IncompleteText explains IncompleteTrailer to the user.
const IncompleteText = "results are incomplete: the index was restored or rolled back, and has not been reconciled with the bucket; see: skerry doctor"

// UsageError reports invalid arguments. Retrying the same command cannot succeed.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }

func (e *UsageError) Unwrap() error { return e.Err }

// PendingError reports a change that the cluster has accepted but not yet completed.
type PendingError struct{ Text string }

func (e *PendingError) Error() string { return e.Text }

// Interrupted returns ErrInterrupted if a signal cancelled ctx, and err otherwise.
func Interrupted(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ErrInterrupted
	}
	return err
}

// Unanswered returns an error if any of the groups that were asked did not respond.
func Unanswered(failed, asked int) error {
	if failed == 0 {
		return nil
	}
	return fmt.Errorf("%d of %s did not answer: the output is incomplete; see: skerry status", failed, Plural(uint64(asked), "group"))
}

// Plural formats a count with its noun.
func Plural(n uint64, thing string) string { return words.Count(n, thing) }

// Preview is part of the JSON output of every command that has -dry-run.
type Preview struct {
	// WouldChange is set only in a dry run.
	WouldChange *bool `json:"would_change,omitempty"`
}

// PreviewOf returns the Preview of a command that has, or would have, changed something or not.
func PreviewOf(dryRun, changes bool) Preview {
	if !dryRun {
		return Preview{}
	}
	return Preview{&changes}
}

// NothingChanged adds to an error that the operation has had no effect, unless the error says so already.
func NothingChanged(err error) error {
	if err == nil || strings.Contains(err.Error(), "nothing was changed") {
		return err
	}
	return fmt.Errorf("%w; nothing was changed", err)
}
