package transport

import (
	"errors"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The receiver drops packets by demanding a TTL that none has, so that the kernel really retransmits them. Unlike a
// socket filter, this needs no privileges.
func TestLostPacketsAreCounted(t *testing.T) {
	t.Parallel()
	from, to := startPeer(t, peerOptions{}), startPeer(t, peerOptions{})
	l := from.messageLink(t, to.address)
	requireTTL := func(ttl int) {
		to.mu.Lock()
		defer to.mu.Unlock()
		for conn := range to.open[incoming] {
			raw, err := conn.(*net.TCPConn).SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			closed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, ttl) })
			if err := errors.Join(closed, err); err != nil {
				t.Fatal(err)
			}
		}
	}
	share := func() (percent uint32, known bool) {
		l.counted.at = time.Time{}
		if err := l.SendMessageBatch(batchOf(1, 10)); err != nil {
			t.Fatal(err)
		}
		requireTTL(0)
		receive(t, to.batches)
		percent, known = (&Factory{losses: from.losses}).Retransmitted()[to.address]
		return percent, known
	}
	for range lossPackets + 10 {
		share()
	}
	if percent, known := share(); !known || percent >= 5 {
		t.Fatalf("without loss: %d %%, %t", percent, known)
	}
	for i := range 1000 {
		if i%8 == 0 {
			requireTTL(255)
		}
		if percent, _ := share(); percent >= 5 {
			return
		}
	}
	t.Error("the loss is not reported")
}
