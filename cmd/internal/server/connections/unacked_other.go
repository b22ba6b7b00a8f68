//go:build !linux

package connections

import (
	"net"
	"time"
)

// limitUnacked does nothing where the system has no such limit: keepalive notices, later.
func limitUnacked(net.Conn, time.Duration) {}
