package transport

import (
	"context"
	"errors"
	"syscall"
)

// This file helps to tell a peer that has crashed from one that is silent.

// OnHangUp sets a function that is called with a peer's address when its connection for messages has ended. It must be
// called before Start. Close waits for the function.
func (t *Transport) OnHangUp(hungUp func(address string)) { t.hungUp = hungUp }

// Refuses reports whether nothing listens at an address. A timeout is no refusal, and neither is a failure of TLS, or a
// proxy that accepts the connection.
func (t *Transport) Refuses(ctx context.Context, address string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	conn, err := t.resolver.DialNode(ctx, t.dialer(), address)
	if err == nil {
		_ = conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
