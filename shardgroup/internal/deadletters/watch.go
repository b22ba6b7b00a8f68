package deadletters

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// Dead letters that wait for an operator are counted once every sweepsPerLook sweep intervals.
	sweepsPerLook = 4
	lookTimeout   = time.Minute
)

// metrics describes the dead letters that wait for an operator. The values are 0 on every node except the directory's leader.
type metrics struct {
	*collectors.Set
	rejected, left prometheus.Gauge
}

func newMetrics() metrics {
	set := new(collectors.Set)
	return metrics{
		Set: set,
		rejected: set.Gauge("skerry_dlq_rejected_entries",
			"Rejected dead letters, counted up to 1,000 by the directory group's leader. If above 0, run skerry dlq list -rejected."),
		left: set.Gauge("skerry_dlq_left_entry_age_seconds",
			"Age of the oldest dead letter left to another metastore, "+
				"as seen by the directory group's leader. If the age reaches minutes, no metastore is recovering dead letters; see skerry dlq take-over."),
	}
}

// Watch counts the dead letters that wait for an operator. It runs while the node leads the directory. If a listing fails, the metrics
// keep their last values.
func (l *DeadLetters) Watch(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-l.known:
	}
	d, m := l.store.Load(), l.metrics
	defer m.rejected.Set(0)
	defer m.left.Set(0)
	for ; d.interval > 0 && ctx.Err() == nil; loops.Pause(ctx, sweepsPerLook*d.interval) {
		if err := l.lookAtLetters(ctx, d); err != nil && ctx.Err() == nil {
			l.log.Warn("cannot count the dead letters that need an operator's attention, will try again", zap.Error(err))
		}
	}
}

func (l *DeadLetters) lookAtLetters(ctx context.Context, d *store) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	age, err := l.leftFor(ctx, d)
	if err != nil {
		return err
	}
	l.metrics.left.Set(age.Seconds())
	aside, _, err := d.folders.List(ctx, true, "", lettersLooked)
	if err != nil {
		return err
	}
	l.metrics.rejected.Set(float64(len(aside)))
	return nil
}

// leftFor returns the age of the oldest dead letter, as long as the bucket still belongs to another metastore. After the takeover it returns 0.
func (l *DeadLetters) leftFor(ctx context.Context, d *store) (time.Duration, error) {
	if cluster, _ := l.options.Cluster.Watch(); cluster != nil && cluster.TakenOver() {
		return 0, nil
	}
	at, err := d.oldest(ctx)
	if at == 0 {
		return 0, err
	}
	return l.options.Clock.Time().Sub(time.Unix(0, at)), err
}
