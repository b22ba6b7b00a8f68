package shardgroup

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// Sweeps between two looks at the dead letters that no sweep takes.
	sweepsPerLook = 4
	lookTimeout   = time.Minute
)

// letterMetrics are about dead letters that wait for an operator. Only the directory's leader has other values than 0.
type letterMetrics struct{ rejected, left prometheus.Gauge }

func newLetterMetrics() letterMetrics {
	return letterMetrics{
		rejected: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_dlq_rejected_entries", Help: "Dead letters that can never be added, counted up to 1,000 by the directory's leader. Above 0: see skerry dlq list -rejected.",
		}),
		left: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_dlq_left_entry_age_seconds", Help: "Age of the oldest dead letter that is left to another metastore, at the directory's leader. Minutes: nobody takes them, see skerry dlq take-over.",
		}),
	}
}

// watchLetters runs while the node leads the directory. After a list that fails the last value stays.
func (n *Node) watchLetters(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-n.lettersKnown:
	}
	d, m := n.letters.Load(), n.metrics.letters
	defer m.rejected.Set(0)
	defer m.left.Set(0)
	for ; d.interval > 0 && ctx.Err() == nil; loops.Pause(ctx, sweepsPerLook*d.interval) {
		if err := n.lookAtLetters(ctx, d); err != nil && ctx.Err() == nil {
			n.log.Warn("dead letters that wait for an operator cannot be counted, will try again", zap.Error(err))
		}
	}
}

func (n *Node) lookAtLetters(ctx context.Context, d *deadLetters) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	age, err := n.leftFor(ctx, d)
	if err != nil {
		return err
	}
	n.metrics.letters.left.Set(age.Seconds())
	aside, _, err := d.folders.List(ctx, true, "", lettersLooked)
	if err != nil {
		return err
	}
	n.metrics.letters.rejected.Set(float64(len(aside)))
	return nil
}

// leftFor is the age of the oldest dead letter in a bucket that the cluster has not taken over.
func (n *Node) leftFor(ctx context.Context, d *deadLetters) (time.Duration, error) {
	if cluster, _ := n.cluster.Watch(); cluster != nil && cluster.TakenOver() {
		return 0, nil
	}
	at, err := d.oldest(ctx)
	if at == 0 {
		return 0, err
	}
	return n.clock.Time().Sub(time.Unix(0, at)), err
}
