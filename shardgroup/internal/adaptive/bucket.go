package adaptive

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/storage/objects"
)

// Pyroscope's distributors read the objects by these names, so the names must not change.
const (
	rulesName = "adaptive_placement/placement_rules.binpb"
	statsName = "adaptive_placement/placement_stats.binpb"
	// maxObjectBytes is far above the largest size that a placement object can reach, given the limits on the number of rates and rules.
	maxObjectBytes = 256 << 20
	readTimeout    = 30 * time.Second
)

// read reads and decodes an object. A missing or damaged object is treated as empty.
func (m *Manager) read(ctx context.Context, name string, decode func([]byte) error, reset func()) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	content, err := m.options.Bucket.Get(ctx, name, maxObjectBytes)
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return nil
	case err == nil:
		err = decode(content)
	case !errors.Is(err, objects.ErrTooLarge):
		return fmt.Errorf("read %s of %s: %w", name, m.options.Bucket, err)
	}
	if err != nil {
		reset()
		m.log.Error("adaptive placement: an object in the bucket is corrupt and will be replaced", zap.String("object", name), zap.Error(err))
	}
	return nil
}

// write replaces the rules object and the statistics object, and still tries the second if the first fails. Before each write it
// checks with the directory that this node is still the only manager.
//
// The next manager waits for PutTimeout before its first write, so the writes of two managers normally do not interleave. They can
// interleave if a process is suspended between check and write, or if the object store carries out a request after its timeout. The
// outdated object then stays in the bucket for one interval, and readers ignore it because its created_at is older.
func (m *Manager) write(ctx context.Context, p *published) error {
	err := errors.Join(m.put(ctx, "rules", rulesName, p.rules.MarshalVT), m.put(ctx, "stats", statsName, p.stats.MarshalVT))
	if err == nil {
		m.mu.Lock()
		m.wrote = m.clock()
		m.mu.Unlock()
	}
	return err
}

func (m *Manager) put(ctx context.Context, what, name string, encode func() ([]byte, error)) error {
	content, err := encode()
	if err == nil {
		// The timeout starts before the leadership check, because the check only proves leadership as of the moment it started.
		attempt, cancel := context.WithTimeout(ctx, m.options.PutTimeout)
		defer cancel()
		if err = m.cluster.Leads(attempt); err == nil {
			err = m.options.Bucket.Put(attempt, name, content)
		}
	}
	if err != nil {
		m.metrics.writes.WithLabelValues(what, "failed").Inc()
		return fmt.Errorf("write %s to %s: %w", name, m.options.Bucket, err)
	}
	m.metrics.writes.WithLabelValues(what, "ok").Inc()
	return nil
}
