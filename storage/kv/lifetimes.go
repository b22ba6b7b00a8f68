package kv

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// RootBuckets names top-level buckets, in all namespaces.
type RootBuckets struct{ Names []string }

// lifetimeSpans makes Pebble end each table where a long-lived root bucket starts or ends (invariant
// lifetimes-share-no-table). A table with rows of queues on both sides of such a bucket would overlap all its tables, and
// Pebble would rewrite them to drop the queues' deleted rows. The names must be sorted.
func lifetimeSpans(longLived []string) pebble.SpanPolicyFunc {
	return func(key []byte) (pebble.SpanPolicy, []byte, error) {
		if len(key) < namespaceLen || key[0] != tagNamespace {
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
		root[namespaceLen]++
		return pebble.SpanPolicy{PreferFastCompression: true}, root, nil
	}
}
