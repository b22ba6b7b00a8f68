//go:build !linux

package connections

import (
	"net"
	"time"
)

// limitUnacked does nothing on systems without TCP_USER_TIMEOUT. Keepalive still detects a dead peer, only later.
func limitUnacked(net.Conn, time.Duration) {}
