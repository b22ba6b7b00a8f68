package importer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/fewerobjects"
	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var (
	// ErrDamaged means that the source has damaged rows and Options.Strict is set. Nothing was changed.
	ErrDamaged = errors.New("the source is corrupt")
	// ErrOthers means that the cluster holds blocks that the source does not have.
	ErrOthers = errors.New("the cluster holds blocks that the source does not have")
	// ErrDifferent means that blocks of the source are missing from the cluster, or differ there.
	ErrDifferent = errors.New("the cluster does not hold what the source has")
	// ErrLeftOut means that the import finished, but skipped damaged or rejected rows.
	ErrLeftOut = errors.New("not everything could be imported")
)

// Options configure an import. The numbers and durations have no defaults.
type Options struct {
	// DryRun only reads and counts the source, and does not contact the cluster.
	DryRun bool
	// VerifyOnly only compares the source with the cluster.
	VerifyOnly bool
	// Strict rejects a source with damaged rows.
	Strict bool
	// Merge allows the cluster to hold blocks that the source does not have.
	Merge bool
	// Concurrency is the number of add calls in flight, and BatchBlocks is the number of blocks in each.
	Concurrency, BatchBlocks int
	// CallTimeout limits one attempt of a call. RetryFor is how long a failing call is retried.
	CallTimeout, RetryFor time.Duration
	// Note receives messages for the operator, and Progress receives progress updates. They are never called concurrently. Either
	// may be nil.
	Note     func(line string)
	Progress func(Progress)
}

// Progress describes how far an import step has come.
type Progress struct {
	// Step is the name of the step.
	Step string
	Done uint64
	// Total is 0 if it is unknown.
	Total   uint64
	Elapsed time.Duration
}

// Cluster holds the clients for the target cluster.
type Cluster struct {
	Index metastorev1.IndexServiceClient
	Admin adminv1.AdminServiceClient
}

// Import is a single run of an import. It cannot be reused.
type Import struct {
	db      *pyroscopedb.DB
	cluster Cluster
	options Options
	survey  *survey
	report  *Report
}

// New prepares an import from an open database.
func New(db *pyroscopedb.DB, cluster Cluster, options Options) *Import {
	var mu sync.Mutex // serializes the callbacks, which several workers call
	options.Note = serialized(&mu, options.Note)
	options.Progress = serialized(&mu, options.Progress)
	return &Import{db: db, cluster: cluster, options: options, report: &Report{Source: SourceReport{Name: db.String()}}}
}

// serialized returns a function that calls a callback under a mutex, unless the callback is nil.
func serialized[T any](mu *sync.Mutex, callback func(T)) func(T) {
	return func(value T) {
		mu.Lock()
		defer mu.Unlock()
		if callback != nil {
			callback(value)
		}
	}
}

// Run performs the import. After an error, the report still describes what was done until then.
func (i *Import) Run(ctx context.Context) (*Report, error) {
	began := time.Now()
	err := i.run(ctx)
	i.report.Seconds = time.Since(began).Seconds()
	return i.report, err
}

func (i *Import) run(ctx context.Context) error {
	if err := i.surveySource(ctx); err != nil {
		return err
	}
	if damaged := i.report.Source.DamagedRows; damaged > 0 && i.options.Strict {
		return fmt.Errorf("%w: %d rows; nothing was changed", ErrDamaged, damaged)
	}
	if i.options.DryRun {
		return nil
	}
	if i.options.VerifyOnly {
		if err := i.verify(ctx); err != nil {
			return err
		}
		return i.leftOut()
	}
	if err := i.paused(ctx); err != nil {
		if len(i.report.PausedHere) > 0 {
			return fmt.Errorf("%w; compaction stays paused: run the import again, or abandon it with: skerry compaction resume", err)
		}
		return err
	}
	return i.leftOut()
}

// paused pauses compaction, runs the steps that change the cluster, and resumes compaction.
func (i *Import) paused(ctx context.Context) error {
	if err := i.pause(ctx); err != nil {
		return err
	}
	there, err := i.checkBefore(ctx)
	if errors.Is(err, ErrOthers) {
		return errors.Join(err, i.resume(ctx)) // nothing was changed
	}
	if err != nil {
		return err
	}
	if err := fewerobjects.TurnOff(ctx, i.cluster.Admin, i.options.Note); err != nil {
		return err
	}
	i.announceExpired(ctx)
	if err := i.add(ctx, there); err != nil {
		return err
	}
	if err := i.verify(ctx); err != nil {
		return err
	}
	if err := i.importTombstones(ctx); err != nil {
		return err
	}
	i.expiring(ctx)
	if err := i.resume(ctx); err != nil {
		return err
	}
	if n := len(i.report.PausedBefore); n > 0 {
		// These groups were already paused. The importer cannot tell whether an operator paused them, or an earlier import that was
		// killed.
		i.options.Note(fmt.Sprintf("compaction stays paused in %d groups, as it was before the import: "+
			"if an earlier, interrupted import paused compaction, run: skerry compaction resume", n))
	}
	return nil
}

func (i *Import) leftOut() error {
	if n := i.report.Source.DamagedRows + i.report.Blocks.Refused + i.report.Tombstones.Refused; n > 0 {
		return fmt.Errorf("%w: %d rows were left out: corrupt rows may be intact on another replica, "+
			"and a block's metadata can also be recovered from its object: see skerry rebuild -help", ErrLeftOut, n)
	}
	return nil
}
