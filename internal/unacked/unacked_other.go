//go:build !linux

package unacked

import (
	"net"
	"time"
)

// Limit does nothing on systems without TCP_USER_TIMEOUT. There, write deadlines detect a dead peer once the socket's
// buffer is full.
func Limit(*net.TCPConn, time.Duration) error { return nil }

// Packets returns 0 for both numbers on these systems.
func Packets(*net.TCPConn) (sent, retransmitted uint32) { return 0, 0 }
