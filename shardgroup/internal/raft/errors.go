package raft

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/storage/kv"
)

// fromRaft maps dragonboat's errors to those of package fault.
func fromRaft(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dragonboat.ErrSystemBusy):
		return fmt.Errorf("%w: %w", fault.ErrOverloaded, err)
	case errors.Is(err, dragonboat.ErrPayloadTooBig), errors.Is(err, dragonboat.ErrInvalidSession):
		return fmt.Errorf("%w: %w", fault.ErrBadRequest, err)
	case errors.Is(err, dragonboat.ErrCanceled):
		return context.Canceled
	case errors.Is(err, dragonboat.ErrTimeoutTooSmall):
		return context.DeadlineExceeded
	case errors.Is(err, kv.ErrDatabaseNotOpen), // the node is closing
		errors.Is(err, dragonboat.ErrShardNotFound), errors.Is(err, dragonboat.ErrShardNotReady),
		errors.Is(err, dragonboat.ErrShardNotInitialized), errors.Is(err, dragonboat.ErrShardClosed),
		errors.Is(err, dragonboat.ErrClosed), errors.Is(err, dragonboat.ErrAborted),
		errors.Is(err, dragonboat.ErrTimeout):
		return fmt.Errorf("%w: %w", fault.ErrNotReady, err)
	default:
		return err
	}
}
