package kv

import (
	"bytes"
	"context"
	"fmt"
	"strings"
)

// Fault describes an inconsistency in one row of a namespace.
type Fault struct {
	Row []byte // key of the row in the store, nil if a row is missing
	Err error  // what is wrong
}

// Error describes the fault, and names the row by its bucket path as far as the key can be decoded.
func (f Fault) Error() string {
	return fmt.Sprintf("kv: check: row %s: %v", describeRow(f.Row), f.Err)
}

// Unwrap returns f.Err.
func (f Fault) Unwrap() error { return f.Err }

// describeRow formats a row key as a path. Any part that cannot be decoded is quoted raw.
func describeRow(row []byte) string {
	if len(row) <= namespaceLen || row[namespaceLen] != areaRoot {
		return fmt.Sprintf("%q", row)
	}
	var text strings.Builder
	rest := row[namespaceLen+1:]
	for len(rest) > 0 {
		name, kind, tail, err := cutElement(nil, rest)
		if err != nil {
			fmt.Fprintf(&text, "/?%q", rest)
			break
		}
		fmt.Fprintf(&text, "/%q", name)
		if kind == kindKey {
			text.WriteString(" (key)")
		}
		rest = tail
	}
	if text.Len() == 0 {
		return "/"
	}
	return text.String()
}

// maxFaults is the maximum number of faults that one Check reports.
const maxFaults = 100

// Check reads every row of the namespace that the transaction sees, and returns up to 100 faults. It detects:
//
//   - a missing or malformed meta row, or an impossible commit ID;
//   - rows outside any bucket, and keys in the root;
//   - names that are badly encoded or too long, and paths that are too long;
//   - a name that is used for both a key and a bucket;
//   - malformed bucket rows, and buckets that have nested buckets but are not flagged as having any.
//
// Check only reads, so it works on a read-only store. It returns an error if it could not finish: the context ended, the
// transaction is closed, or a file is unreadable.
func Check(ctx context.Context, tx *Tx) ([]Fault, error) {
	if tx.db == nil {
		return nil, ErrTxClosed
	}
	c := newChecker(tx.db.ns)
	tx.order()
	it, err := tx.rows.Iterate(tx.db.ns.span.Lower, tx.db.ns.span.Upper)
	if err != nil {
		return nil, fmt.Errorf("kv: check: %w", err)
	}
	for ok := it.First(); ok && err == nil && len(c.faults) < maxFaults; ok = it.Next() {
		var value []byte
		if value, err = it.ValueAndErr(); err == nil {
			c.row(it.Key(), value)
			err = ctx.Err()
		}
	}
	if closeErr := it.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return c.faults, fmt.Errorf("kv: check: %w", err)
	}
	return c.faults, nil
}

// checker validates the rows of a namespace, which it must be given in key order.
type checker struct {
	ns     *namespace
	meta   bool // the meta row has been seen
	rows   bool // a row other than the meta row has been seen
	walk   *walker
	marks  []bool // for each bucket on the current path, whether it is flagged as having nested buckets
	faults []Fault
}

func newChecker(ns *namespace) *checker {
	return &checker{ns: ns, walk: newWalker(ns.root.prefix), marks: []bool{true}}
}

func (c *checker) fault(row []byte, format string, args ...any) {
	if len(c.faults) < maxFaults {
		c.faults = append(c.faults, Fault{Row: bytes.Clone(row), Err: fmt.Errorf(format, args...)})
	}
}

func (c *checker) row(key, value []byte) {
	if bytes.Equal(key, c.ns.meta) {
		c.meta = true
		if meta, err := decodeMetaRow(value); err != nil {
			c.fault(key, "%w", err)
		} else if meta.txID <= firstTxID {
			c.fault(key, "invalid commit ID %d in the meta row", meta.txID)
		}
		return
	}
	if !c.rows && !c.meta {
		c.fault(c.ns.meta, "the meta row is missing")
	}
	c.rows = true
	switch {
	case bytes.Equal(key, c.ns.root.prefix):
		if _, err := decodeBucketRow(value); err != nil {
			c.fault(key, "%w", err)
		}
	case bytes.HasPrefix(key, c.ns.root.prefix):
		c.element(key, value)
	default:
		c.fault(key, "%w: outside of all buckets", errBadKey)
	}
}

func (c *checker) element(key, value []byte) {
	ended, err := c.walk.step(key)
	c.marks = c.marks[:len(c.marks)-ended]
	if err != nil {
		c.fault(key, "%w", err)
		if c.walk.open() == len(c.marks) {
			c.marks = append(c.marks, true)
		}
		return
	}
	if len(c.walk.name) > MaxKeySize {
		c.fault(key, "name too long: %d bytes", len(c.walk.name))
	}
	if c.walk.kind == kindKey {
		return
	}
	if holder := len(c.marks) - 1; !c.marks[holder] {
		c.fault(c.walk.parent(), "bucket has nested buckets but its row lacks the flag that says so")
		c.marks[holder] = true // report this only once per bucket
	}
	if holder := c.walk.parent(); len(holder) > maxHolderBytes {
		c.fault(holder, "bucket has nested buckets but its path is too long: %d bytes", len(holder))
	}
	row, err := decodeBucketRow(value)
	if err != nil {
		c.fault(key, "%w", err)
		row.nests = true // the flag could not be decoded; assume that it is set, so that nested buckets cause no further faults
	}
	c.marks = append(c.marks, row.nests)
}

// CheckOption exists for programs written for bbolt.
type CheckOption func()

// Check wraps the package-level Check in bbolt's signature: it returns the faults in a buffered, closed channel. On a read
// transaction, several goroutines may call it at once.
func (tx *Tx) Check(...CheckOption) <-chan error {
	found, err := Check(context.Background(), tx)
	faults := make(chan error, len(found)+1)
	defer close(faults)
	for _, f := range found {
		faults <- f
	}
	if err != nil {
		faults <- err
	}
	return faults
}
