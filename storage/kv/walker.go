package kv

import (
	"bytes"
	"fmt"
)

// walker tracks the position in the bucket tree while a namespace's rows are scanned in order. It rejects rows that valid
// writes cannot produce: a row whose parent bucket has no row, a name used for both a key and a bucket, and a key in the root.
type walker struct {
	prefix []byte // row key of the current bucket
	depths []int  // row key length of each bucket on the current path, root first
	name   []byte // name of the latest element; its bytes stay valid during the next call of walker.step
	spare  []byte // buffer that holds the previous name; the next call of walker.step reuses it
	kind   elementKind
}

func newWalker(root []byte) *walker {
	return &walker{prefix: bytes.Clone(root), depths: []int{len(root)}}
}

// step processes the next row key, and returns how many buckets the walker had to leave to reach that row. If the row is a bucket,
// the walker enters that bucket. It does so even if a key has the same name as the bucket, in which case step also returns an error.
func (w *walker) step(key []byte) (ended int, err error) {
	for !bytes.HasPrefix(key, w.prefix) {
		if len(w.depths) == 1 {
			return 0, fmt.Errorf("%w: row outside the namespace", errBadKey)
		}
		w.leave()
		ended++
	}
	inRoot := len(w.depths) == 1
	afterKey := ended == 0 && w.kind == kindKey
	name, kind, tail, err := cutElement(w.spare[:0], key[len(w.prefix):])
	if err != nil {
		return ended, err
	}
	switch {
	case len(tail) > 0:
		return ended, fmt.Errorf("%w: row inside the missing bucket %q", errBadKey, name)
	case kind == kindKey && inRoot:
		return ended, fmt.Errorf("%w: key %q in the root, which may hold only buckets", errBadKey, name)
	case afterKey && kind == kindBucket && bytes.Equal(w.name, name):
		err = fmt.Errorf("%w: %q is both key and bucket", errBadKey, name)
	}
	w.name, w.spare, w.kind = name, w.name, kind
	if kind == kindBucket {
		w.prefix = append(w.prefix[:0], key...)
		w.depths = append(w.depths, len(key))
	}
	return ended, err
}

func (w *walker) leave() {
	w.depths = w.depths[:len(w.depths)-1]
	w.prefix = w.prefix[:w.depths[len(w.depths)-1]]
}

// parent returns the row key of the bucket that contains the latest element. That element must be a bucket.
func (w *walker) parent() []byte { return w.prefix[:w.depths[len(w.depths)-2]] }

// open returns the current depth below the root.
func (w *walker) open() int { return len(w.depths) - 1 }
