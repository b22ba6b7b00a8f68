// Package unacked limits how long a TCP connection waits for a dead peer, and counts what the peer did not acknowledge.
package unacked

import (
	"cmp"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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

// Packets returns how many packets with data a connection has sent, and how many of those were retransmissions. Both
// are 0 if the kernel does not say.
func Packets(conn *net.TCPConn) (sent, retransmitted uint32) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // It fails only if the connection is closed.
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				sent = info.Data_segs_out
				retransmitted = info.Total_retrans
			}
		})
	}
	return sent, retransmitted
}
