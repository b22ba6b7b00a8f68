package nemesis

import (
	"context"
	"fmt"
	"net"
	"time"
)

// leakedEach is the number of connections that leakConnections opens to each port. A node whose limit on open files is set to
// OpenFiles cannot accept that many.
const (
	leakedEach = 300
	OpenFiles  = 1024
)

// preface is the HTTP/2 client preface, followed by an empty SETTINGS frame.
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// leakConnections opens many connections to all ports of a node, and leaves them idle.
func leakConnections(ctx context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	var leaked []net.Conn
	undo := func() error {
		for _, c := range leaked {
			_ = c.Close() // the node may have closed it, or died
		}
		return nil
	}
	dialer := net.Dialer{Timeout: second}
	for _, address := range hit.Ports() {
		until := time.Now().Add(2 * second) // give up on a node that is down or hangs
		for range leakedEach {
			c, err := dialer.DialContext(ctx, "tcp", address)
			if err != nil || time.Now().After(until) {
				if err == nil {
					leaked = append(leaked, c)
				}
				break
			}
			leaked = append(leaked, c)
			if address == hit.Public() || address == hit.API() {
				_, _ = c.Write([]byte(preface)) // fails if the node rejected the connection
			}
		}
	}
	if len(leaked) == 0 {
		return hit.Name, nil, nothing("%s does not listen", hit.Name)
	}
	return fmt.Sprintf("%s, %d", hit.Name, len(leaked)), undo, nil
}
