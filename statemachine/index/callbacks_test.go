package index_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// Reader.Blocks uses all three callbacks of a query, and asks for a transfer number only for blocks in outbox shards.
func TestQueryCallbacks(t *testing.T) {
	block := func(serial byte) *metastorev1.BlockMeta {
		return &metastorev1.BlockMeta{
			Id: ulid.ULID{15: serial}.String(), Shard: 3, Tenant: 1, CompactionLevel: 1, StringTable: []string{"", "acme", "svc"},
			Datasets: []*metastorev1.Dataset{{Tenant: 1, Labels: []int32{1, 2, 2}}},
		}
	}
	s := newStore(t, 0)
	s.change(t, func(w *index.Writer) error {
		waiting := block(3)
		waiting.FormatVersion = inOutbox
		_, waitingErr := addTo(w, waiting, 1)
		_, err := addTo(w, block(1), 1)
		return errors.Join(waitingErr, err)
	})
	var failure error
	q := index.Query{Spans: whole(), Tenants: []string{"acme"}}
	q.Transfer = func(stream uint32, tenant, id string) (uint64, error) {
		if stream != 3 || tenant != "acme" || id != block(3).Id {
			t.Errorf("asked for block %s of tenant %q in stream %d", id, tenant, stream)
		}
		return 30, failure
	}
	q.Outside = func(search func(index.Encoded) error) error {
		encoded, err := block(2).MarshalVT()
		return errors.Join(err, search(index.Encoded{Tenant: "acme", Shard: 3, Transfer: 20, Block: encoded}))
	}
	q.Loose = func(yield func(index.Loose, error) bool) {
		blocks := func() ([]*metastorev1.BlockMeta, error) { return []*metastorev1.BlockMeta{block(4)}, nil }
		yield(index.Loose{Tenant: "acme", Stream: 3, Transfer: 40, Blocks: blocks}, nil)
	}
	expect := func(wantErr error, want ...uint64) {
		t.Helper()
		var got []uint64
		err := s.View(func(tx *kv.Tx) error {
			found, err := index.NewReader(tx, s.cache).Blocks(t.Context(), q)
			for _, b := range found.GetBlocks() {
				got = append(got, b.Transfer)
			}
			return err
		})
		if !errors.Is(err, wantErr) || !slices.Equal(got, want) {
			t.Errorf("got transfers %v and error %v, want %v and %v", got, err, want, wantErr)
		}
	}
	expect(nil, 0, 20, 30, 40)
	failure = errors.New("no such transfer")
	expect(failure)
	q.Transfer = nil
	expect(nil, 0, 20, 0, 40)
}
