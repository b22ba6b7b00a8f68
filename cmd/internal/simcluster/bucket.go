package simcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	bucketLatency = 5 * time.Millisecond
	// listingLag is how old the state is that a listing shows while bucketFault.lagging is set.
	listingLag = 5 * time.Second
)

var errBucket = errors.New("injected failure of the bucket")

// bucketFault says how a bucket misbehaves. The zero value is a healthy bucket.
type bucketFault struct {
	// failed is the fraction of calls that fail without an effect. lost is the fraction that take effect, but return an error.
	failed, lost float64
	lagging      bool
	// slower is added to the latency of each call.
	slower time.Duration
	// late makes the writes of all objects but blocks time out. They take effect when landLate is called.
	late bool
	// full makes all writes fail for lack of space.
	full bool
	// denied is a prefix of names that cannot be written, and unlisted one that cannot be listed, unless they are empty.
	denied, unlisted string
}

// bucket is an objects.Bucket in memory.
type bucket struct {
	name  string
	fault atomic.Pointer[bucketFault]
	// full is like bucketFault.full, but outlasts the faults.
	full atomic.Bool
	// vague makes a full bucket give an error that does not say so.
	vague atomic.Bool
	// keeps makes all deletions fail, like a missing permission.
	keeps atomic.Bool

	mu sync.Mutex
	// files is sorted by name. It keeps deleted objects for a while, because lagging listings still show them.
	files []*file
	// held has the writes that have timed out and not landed yet, oldest first.
	held []func()
}

type file struct {
	name                       string
	content                    []byte
	created, modified, deleted time.Time
	// withheld is the error of each read, or nil. everWithheld stays set.
	withheld     error
	everWithheld bool
	// looks counts the requests for the attributes.
	looks int
}

func newBucket(name string) *bucket {
	b := &bucket{name: name}
	b.fault.Store(&bucketFault{})
	return b
}

// call runs one request under the lock, with the bucket's latency and faults.
func (b *bucket) call(ctx context.Context, request func() error) error {
	if !sleep(ctx, bucketLatency+b.fault.Load().slower) {
		return ctx.Err()
	}
	fault := b.fault.Load()
	if rand.Float64() < fault.failed {
		return errBucket
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := request(); rand.Float64() >= fault.lost {
		return err
	}
	return errBucket
}

func (b *bucket) search(name string) (int, bool) {
	return slices.BinarySearchFunc(b.files, name, func(f *file, name string) int { return strings.Compare(f.name, name) })
}

// existing runs a request for an object that must exist.
func (b *bucket) existing(ctx context.Context, name string, request func(*file)) error {
	return b.call(ctx, func() error {
		i, found := b.search(name)
		if !found || !b.files[i].deleted.IsZero() {
			return fmt.Errorf("%s: %w", name, objects.ErrNotFound)
		}
		request(b.files[i])
		return nil
	})
}

// has reports whether an object exists. It is for the model's checks, so it has no latency and no injected faults.
func (b *bucket) has(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, found := b.search(name)
	return found && b.files[i].deleted.IsZero()
}

// spoil replaces an object's content by what damage makes of it, or deletes the object if damage is nil.
func (b *bucket) spoil(name string, damage func([]byte) []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch i, found := b.search(name); {
	case !found || !b.files[i].deleted.IsZero():
	case damage == nil:
		b.files[i].deleted = time.Now()
	default:
		b.files[i].content = damage(slices.Clone(b.files[i].content))
	}
}

// backdate sets the time at which an object was last modified.
func (b *bucket) backdate(name string, modified time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i, found := b.search(name); found {
		b.files[i].modified = modified
	}
}

// withhold makes all reads of an object return an error, or succeed again if it is nil. It reports whether any read of
// the object may have been refused.
func (b *bucket) withhold(name string, err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, found := b.search(name)
	if !found {
		return true
	}
	b.files[i].withheld = err
	b.files[i].everWithheld = b.files[i].everWithheld || err != nil
	return b.files[i].everWithheld
}

func (b *bucket) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	content, size, err := b.GetRange(ctx, name, 0, limit)
	if size > limit {
		return nil, objects.ErrTooLarge
	}
	return content, err
}

func (b *bucket) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	var content []byte
	var withheld error
	if err := b.existing(ctx, name, func(f *file) { content, withheld = f.content, f.withheld }); err != nil || withheld != nil {
		return nil, 0, cmp.Or(err, withheld)
	}
	size := int64(len(content))
	if offset < 0 {
		offset = max(0, size+offset)
	}
	content = content[min(offset, size):]
	return slices.Clone(content[:min(length, int64(len(content)))]), size, nil
}

func (b *bucket) Put(ctx context.Context, name string, content []byte) error {
	return b.write(ctx, name, content, true)
}

func (b *bucket) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	return b.write(ctx, name, content, false)
}

func (b *bucket) write(ctx context.Context, name string, content []byte, replace bool) error {
	if _, isBlock := blockobject.Parse(name); isBlock || !b.fault.Load().late {
		return b.call(ctx, func() error { return b.put(name, content, replace) })
	}
	content = slices.Clone(content)
	b.mu.Lock()
	b.held = append(b.held, func() { _ = b.put(name, content, replace) }) // No caller waits for the result.
	b.mu.Unlock()
	sleep(ctx, time.Minute)
	return cmp.Or(ctx.Err(), errBucket)
}

// landLate carries out the writes that have timed out, in the worst order: the oldest comes last.
func (b *bucket) landLate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, write := range slices.Backward(b.held) {
		write()
	}
	b.held = nil
}

func (b *bucket) put(name string, content []byte, replace bool) error {
	if denied := b.fault.Load().denied; denied != "" && strings.HasPrefix(name, denied) {
		return errBucket
	}
	if b.full.Load() || b.fault.Load().full {
		if b.vague.Load() {
			return errBucket
		}
		return objects.CauseFull.Mark(fmt.Errorf("%w, because it is full", objects.ErrRefused))
	}
	written := &file{name: name, content: slices.Clone(content), created: time.Now(), modified: time.Now()}
	switch i, found := b.search(name); {
	case !found:
		b.files = slices.Insert(b.files, i, written)
	case !b.files[i].deleted.IsZero():
		b.files[i] = written
	case replace:
		b.files[i].content, b.files[i].modified = written.content, written.modified
	default:
		return objects.ErrExists
	}
	return nil
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if b.keeps.Load() {
		return errBucket
	}
	return b.existing(ctx, name, func(f *file) {
		f.deleted = time.Now()
		b.files = slices.DeleteFunc(b.files, func(f *file) bool { return !f.deleted.IsZero() && time.Since(f.deleted) > listingLag })
	})
}

func (b *bucket) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	return func(yield func(objects.Entry, error) bool) {
		var entries []objects.Entry
		err := b.call(ctx, func() error {
			if prefix := b.fault.Load().unlisted; prefix != "" && strings.HasPrefix(options.Prefix, prefix) {
				return errBucket
			}
			entries = b.list(options)
			return nil
		})
		if err != nil {
			yield(objects.Entry{}, err)
			return
		}
		for _, entry := range entries {
			if !yield(entry, nil) {
				return
			}
		}
	}
}

func (b *bucket) list(options objects.ListOptions) (entries []objects.Entry) {
	asOf := time.Now()
	if b.fault.Load().lagging {
		asOf = asOf.Add(-listingLag)
	}
	first, _ := b.search(options.Prefix)
	for _, f := range b.files[first:] {
		rest, below := strings.CutPrefix(f.name, options.Prefix)
		if !below {
			break
		}
		entry := objects.Entry{Name: f.name, Size: int64(len(f.content)), Modified: f.modified}
		if folder, _, nested := strings.Cut(rest, "/"); nested && options.Delimited {
			entry = objects.Entry{Name: options.Prefix + folder + "/", Prefix: true}
		}
		exists := !f.created.After(asOf) && (f.deleted.IsZero() || f.deleted.After(asOf))
		if exists && entry.Name > options.After && (len(entries) == 0 || entries[len(entries)-1].Name != entry.Name) {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (b *bucket) Attributes(ctx context.Context, name string) (attributes objects.Attributes, err error) {
	err = b.existing(ctx, name, func(f *file) {
		attributes = objects.Attributes{Size: int64(len(f.content)), Modified: f.modified}
		f.looks++
	})
	return attributes, err
}

func (b *bucket) Check(ctx context.Context) error { return b.call(ctx, func() error { return nil }) }

func (b *bucket) String() string { return b.name }
