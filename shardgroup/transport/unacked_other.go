//go:build !linux

package transport

import (
	"net"
	"time"
)

// limitUnacked does nothing on systems without TCP_USER_TIMEOUT. There, write deadlines detect a dead peer once the socket's
// buffer is full.
func limitUnacked(*net.TCPConn, time.Duration) error { return nil }
