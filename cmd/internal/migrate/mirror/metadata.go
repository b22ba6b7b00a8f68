package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file decides what a block's metadata should be. Pyroscope's metastore sometimes returns a block with a stale string table,
// which makes names empty or wrong. The footer of the block's object is then the only reliable copy.

// sameBlock reports whether two blocks have the same metadata. Their string tables may be in different orders.
func sameBlock(a, b *metastorev1.BlockMeta) bool {
	return proto.Equal(a, b) || proto.Equal(a.Canonical(), b.Canonical())
}

// doubtful reports whether a block that is indexed at the given place shows signs of a stale string table.
func doubtful(at place, block *metastorev1.BlockMeta) bool {
	if placeOf(block) != at || at.tenant == "" && block.GetCompactionLevel() > 0 {
		return true
	}
	return slices.ContainsFunc(block.GetDatasets(), func(d *metastorev1.Dataset) bool {
		// A dataset without a name is normal only in format 1, which is the index of a tenant's datasets.
		if block.StringAt(d.GetTenant()) == "" || d.GetFormat() == 0 && block.StringAt(d.GetName()) == "" {
			return true
		}
		for labels := d.GetLabels(); len(labels) > 0; {
			end := min(len(labels), 1+2*max(0, int(labels[0])))
			if slices.ContainsFunc(labels[1:end], func(ref int32) bool { return block.StringAt(ref) == "" }) {
				return true
			}
			labels = labels[end:]
		}
		return false
	})
}

// errNoFooter means that an object is missing, damaged or unreadable.
var errNoFooter = errors.New("the block's footer cannot be used")

// objectName returns the name of a block's object, or "" if the id is not valid.
func objectName(at place, block string) string {
	id, err := metastorev1.ParseID(block)
	if err != nil {
		return ""
	}
	level := uint32(1) // All compacted blocks of a tenant and shard are in one folder.
	if at.tenant == "" {
		level = 0
	}
	return blockobject.Of(at.tenant, at.shard, level, id).Name()
}

// footer reads a block's metadata from its object.
func (m *Mirror) footer(ctx context.Context, at place, id string) (*metastorev1.BlockMeta, error) {
	name := objectName(at, id)
	block, err := blockobject.Read(ctx, m.options.Bucket, name)
	switch {
	case errors.Is(err, objects.ErrNotFound), errors.Is(err, objects.ErrName), errors.Is(err, blockobject.ErrFooter),
		errors.Is(err, objects.ErrUnreadable):
		return nil, fmt.Errorf("%w: %w", errNoFooter, err)
	case err != nil:
		return nil, err
	case block.GetId() != id || placeOf(block) != at || metastorev1.ValidateBlock(block) != nil:
		return nil, fmt.Errorf("%w: %s has invalid metadata, or that of another block", errNoFooter, name)
	}
	return block, nil
}

// trusted returns the metadata that the target should get for a block of the source.
func (m *Mirror) trusted(ctx context.Context, at place, original *metastorev1.BlockMeta) (*metastorev1.BlockMeta, error) {
	if !doubtful(at, original) {
		return original, nil
	}
	block, err := m.footer(ctx, at, original.GetId())
	if errors.Is(err, errNoFooter) {
		return original, nil
	}
	return m.deleted.visible(block), err
}

// correction compares the full metadata of a block that both sides have. It returns the metadata that must replace the target's, or
// nil. If the target's copy may be wrong and cannot be corrected, it counts the block as rejected.
func (m *Mirror) correction(ctx context.Context, at place, original, copied *metastorev1.BlockMeta) (*metastorev1.BlockMeta, error) {
	agree := m.deleted.agree(original, copied)
	if agree && !doubtful(at, copied) {
		return nil, nil
	}
	block, err := m.footer(ctx, at, original.GetId())
	switch {
	case errors.Is(err, errNoFooter):
		if !agree {
			m.reject(at, original, "the two sides have different metadata, and "+err.Error())
		}
	case err != nil:
		return nil, err
	case m.deleted.agree(block, copied):
	case m.toSkerry():
		return block, nil
	default:
		m.reject(at, original, "its metadata there differs from its footer: "+staleAdvice)
	}
	return nil, nil
}

const staleAdvice = "restart the replicas of Pyroscope's metastore, which clears their caches; if that does not help, start the mirror anew with empty volumes"
