// Package client declares the flags with which commands connect to a router. It also makes their calls and formats their errors.
package client

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/server/signpost"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// messageBytesMax is the size of the largest message that servers send and accept.
const messageBytesMax = 100 << 20

const (
	FormatTable = "table"
	FormatJSON  = "json"
	FormatProto = "proto"
)

// Client holds the flags of every command that calls a router.
type Client struct {
	Addr     string
	Timeout  time.Duration
	Format   *flags.Choice
	Security Security

	incomplete *atomic.Bool
}

// Flags declares the connection and output flags. moreFormats lists output formats in addition to table and json.
func Flags(set *flag.FlagSet, moreFormats ...string) *Client {
	c := &Client{Format: flags.NewChoice(append([]string{FormatTable, FormatJSON}, moreFormats...)...), incomplete: new(atomic.Bool)}
	set.StringVar(&c.Addr, "addr", "127.0.0.1:9095", "`HOST:PORT` any gRPC address of a router or node; or set SKERRY_ADDR")
	set.DurationVar(&c.Timeout, "timeout", 10*time.Second, "`DURATION` timeout of each call")
	set.Var(c.Format, "o", "`FORMAT` output: "+strings.Join(append([]string{FormatTable, FormatJSON}, moreFormats...), ", "))
	c.Security.Declare(set)
	return c
}

// Dial connects to the router or node that the flags name. If that server says that a service is at another address, calls to the
// service are redirected there; see package signpost.
func (c *Client) Dial() (*grpc.ClientConn, error) {
	if c.Timeout <= 0 {
		return nil, flags.Usagef("-timeout is %s: want more than 0", c.Timeout)
	}
	address := WithPort(c.Addr, signpost.RouterPort)
	if _, port, err := net.SplitHostPort(address); err != nil || port == "" {
		return nil, flags.Usagef("-addr is %q: want HOST:PORT", c.Addr)
	}
	options, err := c.Security.DialOptions()
	if err != nil {
		return nil, err
	}
	options = append(options,
		// Query explanations arrive in trailers, which can be large.
		grpc.WithMaxHeaderListSize(1<<20),
		grpc.WithChainUnaryInterceptor(c.noteIncomplete),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(wirecodec.Codec{}),
			grpc.MaxCallRecvMsgSize(messageBytesMax),
			grpc.MaxCallSendMsgSize(messageBytesMax),
		))
	conn, err := signpost.Dial(address, options...)
	if err != nil {
		return nil, flags.Usagef("-addr is %q: want HOST:PORT (%w)", c.Addr, err)
	}
	return conn, nil
}

// Call makes one call with the client's timeout. Its error includes advice for the user.
func Call[Request, Response any](ctx context.Context, c *Client, method func(context.Context, *Request, ...grpc.CallOption) (*Response, error),
	request *Request, options ...grpc.CallOption) (*Response, error) {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	response, err := method(limited, request, options...)
	if err == nil {
		return response, nil
	}
	if ctx.Err() != nil {
		return nil, ErrInterrupted
	}
	return nil, &Error{Addr: c.Addr, Timeout: c.Timeout, Status: status.Convert(err)}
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
		return codeName(codes.DeadlineExceeded) + ": " + e.Hint() // gRPC's own message adds nothing to the code
	}
	if hint := e.Hint(); hint != "" {
		return e.Short() + "; " + hint
	}
	return e.Short()
}

// Short returns the message without the hint.
func (e *Error) Short() string {
	return codeName(e.Status.Code()) + ": " + netfault.Plain(e.Status.Message())
}

// Hint returns advice on what to do about the error. It may be empty.
func (e *Error) Hint() string {
	switch e.Status.Code() {
	case codes.Unavailable:
		if e.Unreachable() {
			return cmp.Or(OtherProtocol(e.Status.Message()), fmt.Sprintf("is a router listening on %s? start one with: skerry serve", e.Addr))
		}
		if e.Unfounded() {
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
		if strings.HasPrefix(e.Status.Message(), "unknown service metastore.") {
			return fmt.Sprintf("if %s is a node of an older release, give the -grpc.address of a router with -addr", e.Addr)
		}
		return fmt.Sprintf("%s serves another API: is it a Skerry router?", e.Addr)
	case codes.ResourceExhausted:
		return "request less data, or try again later"
	case codes.InvalidArgument:
		if strings.Contains(e.Status.Message(), selector.ErrInvalid.Error()) {
			return `write a selector in quotes, such as '{service_name="cart"}'`
		}
	}
	return ""
}

// Unfounded reports whether the call failed because no cluster has been created yet: all nodes that the router reaches are still
// waiting for skerry init.
func (e *Error) Unfounded() bool {
	return e.Status.Code() == codes.Unavailable && strings.HasPrefix(e.Status.Message(), "no node that answers belongs to a cluster")
}

// Unreachable reports whether the connection to the server failed. The gRPC code cannot show this, because a server that is
// reachable but cannot reach other nodes returns the same code. So Unreachable checks the start of the message.
func (e *Error) Unreachable() bool {
	for _, made := range []string{"connection error", "connection refused", "name resolver error", "error reading server preface"} {
		if strings.HasPrefix(e.Status.Message(), made) {
			return true
		}
	}
	return false
}

// OtherProtocol returns advice for a connection error that is caused by a TLS or protocol mismatch. For other errors it returns
// "".
func OtherProtocol(fault string) string {
	switch plain := netfault.Plain(fault); {
	case strings.Contains(plain, netfault.Closed):
		return "if the server uses TLS, give its CA certificate with -tls-ca"
	case strings.Contains(plain, netfault.NoTLS):
		return "remove the -tls-... flags, and unset SKERRY_TLS_..."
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

// Show writes a result as JSON or as text. If some groups did not respond, the caller passes an error that says so as the last
// argument. Show still writes the result, and then returns that error.
func Show(std cli.Streams, c *Client, document any, text func(io.Writer) error, incomplete error) error {
	var err error
	if c.Format.Value == FormatJSON {
		err = output.WriteJSON(std.Out, document)
	} else {
		err = text(std.Out)
	}
	return errors.Join(err, incomplete)
}

// WithPort adds a port to an address that is only a host. It returns other addresses unchanged.
func WithPort(address, port string) string {
	if ip, err := netip.ParseAddr(address); err == nil {
		return net.JoinHostPort(ip.String(), port)
	}
	if strings.ContainsAny(address, ":/ ") || !strings.ContainsFunc(address, unicode.IsLetter) {
		return address
	}
	return net.JoinHostPort(address, port)
}

// servesNoOperators reports whether the status means that the server has no admin API.
func servesNoOperators(s *status.Status) bool {
	return s.Code() == codes.Unimplemented && strings.HasPrefix(s.Message(), "unknown service skerry.admin.")
}
