package turn

import (
	"context"
	"errors"
	"testing"
)

type scheduled struct {
	context.Context
	err error
}

func (s scheduled) AwaitTurn() error { return s.err }

func TestAwait(t *testing.T) {
	spent := errors.New("spent")
	if err := Await(scheduled{t.Context(), spent}); !errors.Is(err, spent) {
		t.Errorf("with a scheduler: got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Await(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("without a scheduler: got %v", err)
	}
}
