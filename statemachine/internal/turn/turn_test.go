package turn

import (
	"context"
	"errors"
	"testing"
)

type scheduled struct{ err error }

func (s scheduled) AwaitTurn() error { return s.err }

func TestAwait(t *testing.T) {
	spent := errors.New("spent")
	if err := Await(context.WithoutCancel(context.WithValue(t.Context(), Key{}, scheduled{spent}))); !errors.Is(err, spent) {
		t.Errorf("with a scheduler: got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Await(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("without a scheduler: got %v", err)
	}
}
