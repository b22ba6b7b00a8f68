package connections

import (
	"context"
	"net"
)

// Turns returns a function that makes views of a listener. Closing a view leaves the port open, so one server can stop gracefully
// while the next takes the new connections. The listener is closed when the context ends.
func Turns(ctx context.Context, listener net.Listener) (next func() net.Listener) {
	context.AfterFunc(ctx, func() { listener.Close() })
	arrivals := make(chan arrival)
	go func() {
		for ctx.Err() == nil {
			conn, err := listener.Accept()
			select {
			case arrivals <- arrival{conn, err}:
			case <-ctx.Done():
				if err == nil {
					conn.Close()
				}
			}
		}
	}()
	return func() net.Listener {
		open, end := context.WithCancel(context.Background())
		return turn{listener, arrivals, open.Done(), end}
	}
}

type arrival struct {
	conn net.Conn
	err  error
}

type turn struct {
	net.Listener
	arrivals <-chan arrival
	ended    <-chan struct{}
	end      func()
}

func (t turn) Accept() (net.Conn, error) {
	select {
	case a := <-t.arrivals:
		return a.conn, a.err
	case <-t.ended:
		return nil, net.ErrClosed
	}
}

func (t turn) Close() error {
	t.end()
	return nil
}
