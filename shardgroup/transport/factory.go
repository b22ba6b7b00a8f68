package transport

import (
	"cmp"
	"net"
	"strconv"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/sampled"
)

// Factory makes a node's transport: set it as Expert.TransportFactory of
// dragonboat's NodeHostConfig. It implements config.TransportFactory.
type Factory struct {
	options    Options
	log        *zap.Logger
	registerer prometheus.Registerer
	timeouts   timeouts
	losses     *losses
}

var _ config.TransportFactory = (*Factory)(nil)

// NewFactory validates the options and returns a factory. A transport registers its metrics when it starts, and unregisters them
// when it is closed.
func NewFactory(options Options, log *zap.Logger, registerer prometheus.Registerer) (*Factory, error) {
	if err := options.Validate(); err != nil {
		return nil, err
	}
	return &Factory{
		options: options.withDefaults(), registerer: registerer, timeouts: defaultTimeouts,
		// Sample the log, so that unknown callers cannot flood it.
		log:    sampled.Log(log, 10, time.Minute),
		losses: &losses{byTarget: map[string]packets{}},
	}, nil
}

// Create implements config.TransportFactory. The transport does nothing until
// dragonboat starts it.
func (f *Factory) Create(host config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return f.create(host, messages, chunks)
}

func (f *Factory) create(host config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) *Transport {
	listen := f.options.ListenAddress
	listen = cmp.Or(listen, host.GetListenAddress())
	return newTransport(f, listen, hello{deployment: host.GetDeploymentID(), address: host.RaftAddress}, messages, chunks)
}

// Validate implements config.TransportFactory. A valid address is HOST:PORT, where the host is a name or an IP address (IPv6 in
// brackets). The host of a listen address may be empty.
func (f *Factory) Validate(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err != nil || len(address) > addressBytesMax {
		return false
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return err == nil && number > 0
}
