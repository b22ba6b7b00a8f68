package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

// progressBytes is how much of the state object ReadProgress reads. It is enough for all fields that precede the long lists.
const progressBytes = 4 << 10

// Progress is what a mirror stores about itself for the status page.
type Progress struct {
	// Reported is when the mirror stored this, by its own clock.
	Reported         time.Time
	ToSkerry         bool
	Lag              time.Duration
	Added, Forgotten uint64
}

// Running reports whether the mirror has stored its progress lately.
func (p Progress) Running(now time.Time) bool { return now.Sub(p.Reported) < 2*leaseWatch }

func (m *Mirror) progress() Progress {
	totals := m.Totals()
	return Progress{Reported: time.Now(), ToSkerry: m.toSkerry(), Lag: m.Lag(), Added: totals.Added, Forgotten: totals.Forgotten}
}

// ReadProgress returns what the last mirror has stored in a bucket.
func ReadProgress(ctx context.Context, bucket objects.Bucket) (Progress, error) {
	content, _, err := bucket.GetRange(ctx, stateName, 0, progressBytes)
	for _, long := range []string{`,"witnesses":`, `,"segments":`} {
		if before, _, found := bytes.Cut(content, []byte(long)); found {
			content = append(before, '}')
		}
	}
	var record stateRecord
	if err == nil {
		err = json.Unmarshal(content, &record)
	}
	if err != nil {
		return Progress{}, fmt.Errorf("read %s in %s: %w", stateName, bucket, err)
	}
	return record.Progress, nil
}
