package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

const (
	socketName     = "control"
	requestTimeout = 2 * time.Second
)

// request is a command for the running demo. A connection carries one request and one response, as JSON.
type request string

const (
	requestAddNodes request = "add-nodes"
	requestKill     request = "kill"
)

type response struct {
	// Message describes what the demo did, unless Error is set.
	Message string
	Error   string
	// Address is the public gRPC address of a running node.
	Address string
}

func (table commands) addNodes(ctx context.Context, std cli.Streams, args []string) error {
	r, err := call(ctx, std, args, requestAddNodes)
	if err != nil {
		return err
	}
	fmt.Fprint(std.Out, "Running skerry rebalance start -wait:\n\n")
	// The environment may hold credentials for another cluster, which the demo does not accept.
	std.Env = nil
	return cli.Dispatch(ctx, std, table, []string{"rebalance", "start", "-wait", "-addr", r.Address})
}

func kill(ctx context.Context, std cli.Streams, args []string) error {
	_, err := call(ctx, std, args, requestKill)
	return err
}

// call sends a request to the demo whose folder is the only argument, and prints the response's message.
func call(ctx context.Context, std cli.Streams, args []string, what request) (response, error) {
	var r response
	if len(args) != 1 {
		return r, flags.Usagef("want one argument, the directory that skerry demo has printed; got %d", len(args))
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(args[0], socketName))
	if err != nil {
		return r, fmt.Errorf("no demo is running in %s: %w", args[0], err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	err = json.NewEncoder(conn).Encode(what)
	if err == nil {
		err = json.NewDecoder(conn).Decode(&r)
	}
	switch {
	case ctx.Err() != nil:
		return r, errors.New("interrupted; the demo may still carry out the request")
	case err != nil:
		return r, fmt.Errorf("the demo in %s did not respond: %w", args[0], err)
	case r.Error != "":
		return r, errors.New(r.Error)
	}
	_, err = fmt.Fprintln(std.Out, r.Message)
	return r, err
}

// accept sends incoming connections to the channel until the listener is closed.
func accept(ctx context.Context, listener net.Listener, callers chan<- net.Conn) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		select {
		case callers <- conn:
		case <-ctx.Done():
			conn.Close()
		}
	}
}

// serve carries out the request of one connection.
func (d *demo) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	var what request
	err := errors.Join(conn.SetReadDeadline(time.Now().Add(requestTimeout)), json.NewDecoder(conn).Decode(&what))
	r := response{Address: d.address}
	switch {
	case err != nil:
	case what == requestAddNodes:
		r.Message, err = d.addNodes(ctx)
	case what == requestKill:
		r.Message, err = d.killNode(ctx)
	default:
		err = fmt.Errorf("the demo does not know the request %q", what)
	}
	if err != nil {
		r.Error = err.Error()
	} else {
		fmt.Fprintln(d.std.Out, r.Message)
	}
	// Ignore the error: it only means that the caller has disconnected.
	_ = json.NewEncoder(conn).Encode(r)
}

func (d *demo) addNodes(ctx context.Context) (string, error) {
	missing := 2*zones - d.cluster.Size()
	if missing == 0 {
		return "", fmt.Errorf("the demo has %d nodes already, and does not grow further; to rebalance again, run: %s rebalance start -wait -addr %s",
			d.cluster.Size(), shellWord(filepath.Join(d.dir, "skerry")), d.address)
	}
	// Restart the killed nodes early, because a rebalance moves nothing to a group while one of its voters is down.
	if d.restart != nil {
		if err := d.restartNodes(ctx); err != nil {
			return "", err
		}
	}
	if err := d.cluster.Join(ctx, missing); err != nil {
		return "", err
	}
	return fmt.Sprintf("Added a node in each zone. The cluster has %d nodes now.", d.cluster.Size()), nil
}

func (d *demo) killNode(ctx context.Context) (string, error) {
	at := victim - len(d.killed)
	if at == 0 {
		return "", fmt.Errorf("two nodes are down already, and start again within %s", downtime)
	}
	id, err := d.cluster.NodeID(ctx, at)
	if err != nil {
		return "", err
	}
	if err := d.cluster.KillNode(at); err != nil {
		return "", err
	}
	d.restart, d.killed = time.After(downtime), append(d.killed, output.Short(id))
	next := "It starts"
	if at < victim {
		next = "Groups that have both killed nodes have no quorum until they start"
	}
	return fmt.Sprintf("Killed node %s in zone-%d with SIGKILL. %s again in %s.",
		output.Short(id), at+1, next, downtime), nil
}

func (d *demo) restartNodes(ctx context.Context) error {
	if err := d.cluster.Start(ctx); err != nil {
		return fmt.Errorf("restart of the killed nodes: %w", err)
	}
	for _, name := range d.killed {
		fmt.Fprintf(d.std.Out, "Node %s is running again, and has caught up.\n", name)
	}
	d.restart, d.killed = nil, nil
	return nil
}
