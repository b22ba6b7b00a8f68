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
	// renewBefore is how long before expiry a token is renewed. Renewing much earlier would not help, because Google's metadata
	// server returns the same token until a few minutes before it expires.
	renewBefore = 3 * time.Minute
	// renewPause is the wait after a failed renewal, as long as the old token is still valid.
	renewPause = 15 * time.Second
)

// Token is an access token that may expire.
type Token struct {
	Value string
	// Address is the store's URL, for services that return it with the token.
	Address string
	// Expires is zero if the expiry time is unknown.
	Expires time.Time
}

// Tokens caches a token, and renews it before it expires.
type Tokens struct {
	fetch   func(context.Context) (Token, error)
	current atomic.Pointer[Token]
	// This channel serves as a lock, so that waiting for the lock can be cancelled. It is held while a token is fetched, and guards t.failed.
	turn   chan struct{}
	failed time.Time
}

// NewTokens returns an empty cache. The first Get fetches a token.
func NewTokens(fetch func(context.Context) (Token, error)) *Tokens {
	return &Tokens{fetch: fetch, turn: make(chan struct{}, 1)}
}

func (t *Token) lasts(d time.Duration) bool {
	return t != nil && (t.Expires.IsZero() || time.Until(t.Expires) > d)
}

// Get returns a valid token. If renewal fails, it returns the old token until that expires.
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

// Refused discards a token that the store has rejected.
func (t *Tokens) Refused(token *Token) { t.current.CompareAndSwap(token, nil) }

// NoToken wraps a failure to get a token as a one-line error with CauseCredentials.
func NoToken(err error) error {
	return objects.CauseCredentials.Mark(fmt.Errorf("cannot get an access token: %.800s", strings.Join(strings.Fields(err.Error()), " ")))
}
