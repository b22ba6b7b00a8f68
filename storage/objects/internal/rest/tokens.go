package rest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// Google's metadata server hands out the same token until a few minutes before its end.
	renewBefore = 3 * time.Minute
	// While the old token is good, a renewal that has failed waits so long.
	renewPause = 15 * time.Second
)

// Token lets requests in for some time.
type Token struct {
	Value string
	// Address of the store, where it comes with the token.
	Address string
	// Expires is zero if that is not known.
	Expires time.Time
}

// Tokens keeps a token, and renews it before it expires.
type Tokens struct {
	fetch   func(context.Context) (Token, error)
	current atomic.Pointer[Token]
	// Held while fetching, and for failed: a lock that callers can give up on.
	turn   chan struct{}
	failed time.Time
}

// NewTokens fetches nothing yet.
func NewTokens(fetch func(context.Context) (Token, error)) *Tokens {
	return &Tokens{fetch: fetch, turn: make(chan struct{}, 1)}
}

func (t *Token) lasts(d time.Duration) bool {
	return t != nil && (t.Expires.IsZero() || time.Until(t.Expires) > d)
}

// Get returns a token; the old one as long as it is good and no new one can be had.
func (t *Tokens) Get(ctx context.Context) (*Token, error) {
	if token := t.current.Load(); token.lasts(renewBefore) {
		return token, nil
	}
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return nil, NoToken(ctx.Err())
	}
	old := t.current.Load()
	if old.lasts(renewBefore) || old.lasts(0) && time.Since(t.failed) < renewPause {
		return old, nil
	}
	token, err := t.fetch(ctx)
	if err == nil {
		t.current.Store(&token)
		return &token, nil
	}
	if old.lasts(0) {
		t.failed = time.Now()
		return old, nil
	}
	return nil, NoToken(err)
}

// Refused forgets a token that the store does not take.
func (t *Tokens) Refused(token *Token) { t.current.CompareAndSwap(token, nil) }

// NoToken makes one line of why there is no token.
func NoToken(err error) error {
	return objects.CauseCredentials.Mark(fmt.Errorf("no token can be had: %.800s", strings.Join(strings.Fields(err.Error()), " ")))
}
