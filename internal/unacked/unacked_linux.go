// Package unacked limits how long a TCP connection waits for a dead peer.
package unacked

import (
	"cmp"
	"net"
	"syscall"
	"time"
)

// tcpUserTimeout is TCP_USER_TIMEOUT of linux/tcp.h.
const tcpUserTimeout = 18

// Limit makes TCP break a connection whose sent data is not acknowledged in time. Keep-alive does not cover this, because it
// probes only idle connections. Without the limit, the connection would wait for TCP's next retransmission after a network
// partition, and retransmissions are up to two minutes apart.
func Limit(conn *net.TCPConn, limit time.Duration) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(limit.Milliseconds()))
	})
	return cmp.Or(err, failed)
}
