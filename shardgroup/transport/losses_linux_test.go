package transport

import (
	"errors"
	"math"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A socket filter drops the packets, so that the kernel really retransmits them.
func TestLostPacketsAreCounted(t *testing.T) {
	t.Parallel()
	from, to := startPeer(t, peerOptions{}), startPeer(t, peerOptions{})
	l := from.messageLink(t, to.address)
	share := func() (percent uint32, known bool) {
		l.counted.at = time.Time{}
		if err := l.SendMessageBatch(batchOf(1, 10)); err != nil {
			t.Fatal(err)
		}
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
	const loadRandom = 0xfffff000 + 56
	dropEighth := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: loadRandom},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: 7, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K},
		{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint32},
	}
	to.mu.Lock()
	for conn := range to.open[incoming] {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		closed := raw.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 4, Filter: &dropEighth[0]})
		})
		if err := errors.Join(closed, err); err != nil {
			t.Error(err)
		}
	}
	to.mu.Unlock()
	for range 1000 {
		if percent, _ := share(); percent >= 5 {
			return
		}
	}
	t.Error("the loss is not reported")
}
