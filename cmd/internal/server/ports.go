package server

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/skerrydb/skerry/cmd/internal/config"
)

// ports holds the listeners of a process. Unused ones are nil.
type ports struct {
	public, node, admin, http net.Listener
	// nodeAdvertised is the address at which other processes reach the node's port.
	nodeAdvertised string
}

// open listens on all addresses except Raft's. It only checks that the Raft address is free, because the transport opens it later.
func (p *ports) open(settings config.Server) error {
	for _, port := range []struct {
		listener         *net.Listener
		setting, address string
		wanted           bool
	}{
		{&p.public, "grpc.address", settings.GRPCAddress, settings.HasRouter()},
		{&p.node, "node.address", settings.NodeAddress, settings.HasNode()},
		{&p.admin, "admin.address", settings.AdminAddress, settings.AdminAddress != ""},
		{&p.http, "http.address", settings.HTTPAddress, true},
	} {
		if !port.wanted {
			continue
		}
		listener, err := listen(port.setting, port.address)
		if err != nil {
			return err
		}
		*port.listener = listener
	}
	if !settings.HasNode() {
		return nil
	}
	p.nodeAdvertised = cmp.Or(settings.NodeAdvertiseAddress, withPort(settings.NodeAddress, p.node.Addr()))
	return probe("raft.address", settings.RaftAddress)
}

// withPort returns the configured address with the port that the listener actually got.
func withPort(address string, found net.Addr) string {
	host, _, err := net.SplitHostPort(address)
	tcp, ok := found.(*net.TCPAddr)
	if err != nil || !ok {
		return found.String()
	}
	return net.JoinHostPort(host, fmt.Sprint(tcp.Port))
}

// advertised returns the address that clients use for this process.
func (p *ports) advertised() string {
	if listener := cmp.Or(p.public, p.admin); listener != nil {
		return listener.Addr().String()
	}
	return p.nodeAdvertised
}

// close closes all listeners. Errors are ignored, because a server that ran has already closed its own.
func (p *ports) close() {
	for _, listener := range []net.Listener{p.public, p.node, p.admin, p.http} {
		if listener != nil {
			_ = listener.Close()
		}
	}
}

func listen(setting, address string) (net.Listener, error) {
	listener, err := net.Listen("tcp", address)
	return listener, explainListen(setting, address, err)
}

// probe checks that an address can be listened on, and releases it again.
func probe(setting, address string) error {
	listener, err := listen(setting, address)
	if err != nil {
		return err
	}
	return listener.Close()
}

func explainListen(setting, address string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("address %s is in use: stop the process that listens there, or choose another address with -%s", address, setting)
	}
	if err != nil {
		return fmt.Errorf("cannot listen on %s (-%s): %w", address, setting, err)
	}
	return nil
}

// loopback reports whether an address is reachable only from this machine.
func loopback(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
