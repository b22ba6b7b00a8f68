package backups

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// digestPiece is what a digest reads between two rests.
const digestPiece = 256 << 10

// digest is the one that the node makes, or made last.
type digest struct {
	mark   []byte
	life   context.Context
	end    context.CancelFunc
	expiry *time.Timer
	// Under the lock of Scans.
	state *nodev1.DigestReplicaResponse
}

// Replica tells when a mark is applied, and is told of reads that fail.
type Replica interface {
	AwaitMark(mark []byte, reached func(index uint64, state *kv.Tx)) error
	CheckRead(error) error
}

// Digest tells how far the digest at a mark is. The first call for a mark has the replica wait for it.
func (s *Scans) Digest(replica Replica, mark []byte) (*nodev1.DigestReplicaResponse, error) {
	s.mu.Lock()
	if d := s.digest; d != nil && bytes.Equal(d.mark, mark) {
		defer s.mu.Unlock()
		if d.expiry.Reset(patience); d.life.Err() != nil && !d.state.GetDone() {
			return nil, errOver
		}
		return proto.CloneOf(d.state), nil
	}
	if s.digest != nil {
		s.digest.end()
	}
	d := &digest{mark: bytes.Clone(mark), state: &nodev1.DigestReplicaResponse{}}
	d.life, d.end = context.WithCancel(context.Background())
	d.expiry, s.digest = time.AfterFunc(patience, d.end), d
	s.mu.Unlock()
	return &nodev1.DigestReplicaResponse{}, replica.AwaitMark(d.mark, func(index uint64, state *kv.Tx) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if d.state.Index = index; s.closed {
			_ = state.Rollback() // it has only read
			return
		}
		s.digests.Go(func() { s.sum(d, replica, state) })
	})
}

func (s *Scans) sum(d *digest, replica Replica, state *kv.Tx) {
	defer d.end()
	defer func() { _ = state.Rollback() }()
	began, piece := time.Now(), 0
	rest := func() {
		took := time.Since(began)
		s.mu.Lock()
		d.state.Bytes += uint64(piece)
		d.state.Work += int64(took)
		s.mu.Unlock()
		s.worked(d.life, forDigest, piece, took)
		began, piece = time.Now(), 0
	}
	tables, err := statemachine.DigestReadable(state, func(bytes int) error {
		if piece += bytes; piece < digestPiece {
			return nil
		}
		rest()
		return d.life.Err()
	}, func(err error) { _ = replica.CheckRead(err) }) // the digest itself shows a difference
	rest()
	s.mu.Lock()
	defer s.mu.Unlock()
	d.state.Tables, d.state.Done = tables, err == nil
}
