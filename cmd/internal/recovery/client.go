// Package recovery backs up, restores and recovers clusters, and brings their index in line with the bucket. Each operation is
// one method of Client, whose error is nil exactly when the command of that name exits with 0. See DESIGN.md.
package recovery

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/bootstrap"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// Client runs operations. It keeps no state, so it may run several at once.
type Client struct {
	// Dial returns a new connection that uses wirecodec. The operation closes it.
	Dial func(address string) (*grpc.ClientConn, error)
	// Addr is the address of a router or node. If AdminAddr is set, scans of the bucket call the admin API there.
	Addr, AdminAddr string
	// Timeout limits each call.
	Timeout time.Duration
	// Actor names the caller in the cluster's records. Version is the release that backups record.
	Actor, Version string
	Places         Places
	Progress       Progress
}

// Places opens backup locations, as backup.Places does.
type Places interface {
	Create(place string) (backup.Store, error)
	Existing(place string) (backup.Store, error)
	Backup(ctx context.Context, name string) (backup.Backup, error)
}

// Progress receives an operation's messages and progress. An error from one of its methods may end the operation.
type Progress interface {
	bootstrap.Progress
	// Copying and Scanning run a long task, and pass it a callback through which it reports its counts.
	Copying(work func(backup.Progress) error) error
	Scanning(work func(func(rebuild.Counts)) error) error
	// Survived receives the data that a recovery would keep, and CaughtUp the report of a take-over.
	Survived(*backup.Cut) error
	CaughtUp(*ScanReport) error
}

// Bootstrap returns a client that creates clusters with the same connections and progress.
func (c *Client) Bootstrap() *bootstrap.Client {
	return &bootstrap.Client{Dial: c.Dial, Timeout: c.Timeout, Progress: c.Progress}
}

// at returns a copy of the client that calls another address.
func (c *Client) at(address string) *Client {
	other := *c
	other.Addr = address
	return &other
}

func (c *Client) stepf(format string, args ...any) error {
	return c.Progress.Step(fmt.Sprintf(format, args...))
}

// say reports a line that may hold untrusted text. The operation continues even if the line cannot be shown.
func (c *Client) say(format string, args ...any) {
	_ = c.stepf("%s\n", netfault.OneLine(fmt.Sprintf(format, args...)))
}

func call[Request, Response any](ctx context.Context, c *Client, method func(context.Context, *Request, ...grpc.CallOption) (*Response, error),
	request *Request, options ...grpc.CallOption) (*Response, error) {
	return operation.Call(ctx, c.Addr, c.Timeout, method, request, options...)
}

func usagef(format string, args ...any) error {
	return &operation.UsageError{Err: fmt.Errorf(format, args...)}
}
