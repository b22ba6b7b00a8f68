package kv

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// RootBuckets names top-level buckets, in all namespaces.
type RootBuckets struct{ Names []string }

// splitNamespacesMax is the most open namespaces with which tables are split. Each flush writes a few tables for each
// namespace, and with more of them those would be too many and too small.
const splitNamespacesMax = 16

// lifetimeSpans makes Pebble end each table where a long-lived root bucket starts or ends (invariant
// lifetimes-share-no-table). A table with rows of queues on both sides of such a bucket would overlap all its tables, and
// Pebble would rewrite them to drop the queues' deleted rows. Each span ends after the given key, as Pebble requires.
func lifetimeSpans(buckets *RootBuckets, namespaces *atomic.Int64) pebble.SpanPolicyFunc {
	longLived := slices.Sorted(slices.Values(buckets.Names))
	return func(key []byte) (pebble.SpanPolicy, []byte, error) {
		if len(key) < namespaceLen || key[0] != tagNamespace || namespaces.Load() > splitNamespacesMax {
			return pebble.SpanPolicy{}, nil, nil
		}
		root := append(slices.Clone(key[:namespaceLen]), areaRoot)
		for _, name := range longLived {
			start := appendElement(slices.Clone(root), []byte(name), endBucket)
			end := appendElement(slices.Clone(root), []byte(name), endBoth)
			if bytes.Compare(key, start) < 0 {
				return pebble.SpanPolicy{PreferFastCompression: true}, start, nil
			}
			if bytes.Compare(key, end) < 0 {
				return pebble.SpanPolicy{}, end, nil
			}
		}
		_, end := namespaceSpan(binary.BigEndian.Uint64(key[1:]))
		return pebble.SpanPolicy{PreferFastCompression: true}, end, nil
	}
}
