// Package client declares the flags with which commands connect to a router. It also makes their calls and formats their errors.
package client

import (
	"context"
	"errors"
	"flag"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// messageBytesMax is the size of the largest message that servers send and accept.
const messageBytesMax = 100 << 20

const (
	FormatTable = "table"
	FormatJSON  = "json"
	FormatCSV   = "csv"
	FormatProto = "proto"
)

// Client holds the flags of every command that calls a router.
type Client struct {
	Addr     string
	Timeout  time.Duration
	Format   *flags.Choice
	Security Security

	incomplete *atomic.Bool
	// partial holds the warning about the last partial response.
	partial *atomic.Pointer[string]
}

// Flags declares the connection and output flags. moreFormats lists output formats in addition to table and json.
func Flags(set *flag.FlagSet, moreFormats ...string) *Client {
	c := &Client{Format: FormatFlag(set, moreFormats...), incomplete: new(atomic.Bool), partial: new(atomic.Pointer[string])}
	set.StringVar(&c.Addr, "addr", "127.0.0.1:9095",
		"`HOST:PORT,...` any gRPC address of a router or node, or several, of which one that works is used; or set SKERRY_ADDR")
	set.DurationVar(&c.Timeout, "timeout", 10*time.Second, "`DURATION` timeout of each call")
	c.Security.Declare(set)
	c.Security.DeclarePlaintext(set)
	return c
}

// ChangeFlags is like Flags, for a command that changes something.
func ChangeFlags(set *flag.FlagSet, moreFormats ...string) *Client {
	c := Flags(set, moreFormats...)
	set.StringVar(&c.Security.reason, "reason", "", "`TEXT` reason for the change, recorded in the audit log")
	return c
}

// FormatFlag declares only the output flag.
func FormatFlag(set *flag.FlagSet, moreFormats ...string) *flags.Choice {
	format := flags.NewChoice(append([]string{FormatTable, FormatJSON}, moreFormats...)...)
	set.Var(format, "o", "`FORMAT` output: "+strings.Join(format.Words(), ", "))
	return format
}

// Dial connects to the router or node that the flags name. If that server says that a service is at another address, calls to the
// service are redirected there; see package signpost.
func (c *Client) Dial() (*grpc.ClientConn, error) {
	if c.Timeout <= 0 {
		return nil, flags.Usagef("-timeout is %s: want more than 0", c.Timeout)
	}
	addresses := strings.Split(c.Addr, ",")
	for i, address := range addresses {
		addresses[i] = signpost.WithPort(strings.TrimSpace(address), signpost.RouterPort)
		if _, port, err := net.SplitHostPort(addresses[i]); err != nil || port == "" {
			return nil, flags.Usagef("-addr is %q: want HOST:PORT, or several with commas between them", c.Addr)
		}
	}
	options, err := c.Security.DialOptions()
	if err != nil {
		return nil, err
	}
	options = append(options,
		// Query explanations arrive in trailers, which can be large.
		grpc.WithMaxHeaderListSize(1<<20),
		grpc.WithChainUnaryInterceptor(c.noteIncomplete, c.noteEffects),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(wirecodec.Codec{}),
			grpc.MaxCallRecvMsgSize(messageBytesMax),
			grpc.MaxCallSendMsgSize(messageBytesMax),
		))
	conn, err := signpost.Dial(strings.Join(addresses, ","), options...)
	if err != nil {
		return nil, flags.Usagef("-addr is %q: want HOST:PORT (%w)", c.Addr, err)
	}
	return conn, nil
}

// Connected returns the action of a command that takes no positional arguments and works on one connection.
func (c *Client) Connected(do func(context.Context, cli.Streams, *grpc.ClientConn) error) cli.Action {
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		return do(ctx, std, conn)
	})
}

// Call makes one call with the client's timeout. Its error includes advice for the user.
func Call[Request, Response any](ctx context.Context, c *Client, method func(context.Context, *Request, ...grpc.CallOption) (*Response, error),
	request *Request, options ...grpc.CallOption) (*Response, error) {
	return operation.Call(ctx, c.Addr, c.Timeout, method, request, options...)
}

// ErrInterrupted is the error of a call that was cancelled by a signal.
var ErrInterrupted = operation.ErrInterrupted

// Error is a failed call, with a message for the user.
type Error = operation.Error

// Out returns the writer for a command's result. With -o csv, only the table goes to standard output.
func (c *Client) Out(std cli.Streams) io.Writer {
	if c.Format.Value == FormatCSV {
		return &output.CSV{Writer: std.Err, Table: std.Out}
	}
	return std.Out
}

// Show writes a result as JSON, CSV or text. If some groups did not respond, the caller passes an error that says so as the last
// argument. Show still writes the result, and then returns that error.
func Show(std cli.Streams, c *Client, document any, text func(io.Writer) error, incomplete error) error {
	var err error
	if c.Format.Value == FormatJSON {
		err = output.WriteJSON(std.Out, document)
	} else {
		err = text(c.Out(std))
	}
	return errors.Join(err, incomplete)
}

// Narrate runs a command that reports its steps as text. With -o json the steps go to standard error, and standard output
// gets the document that work returns, if it succeeds.
func Narrate(std cli.Streams, format *flags.Choice, work func(cli.Streams) (document any, err error)) error {
	steps := std
	if format.Value == FormatJSON {
		steps.Out = std.Err
	}
	document, err := work(steps)
	if err != nil || format.Value != FormatJSON {
		return err
	}
	return output.WriteJSON(std.Out, document)
}
