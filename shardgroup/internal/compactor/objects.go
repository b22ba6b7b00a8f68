package compactor

import (
	"maps"
	"math"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/bill"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// A job's segments describe their shard's traffic for sharedFor after the newest was created. So the jobs of an
	// import, or of old dead letters, wait for nothing.
	sharedFor = 2 * time.Minute
	// The rate of objects is averaged over about objectsMemory, and is known after objectsKnownAfter.
	objectsMemory, objectsKnownAfter = 10 * time.Minute, 2 * time.Minute
)

// objects is what a leader learns about the bucket's objects from completed jobs. It is safe for concurrent use.
type objects struct {
	mu sync.Mutex
	// shared lists the shards whose jobs wait for more segments, each with the time of the segment that showed it.
	shared map[uint32]time.Time
	// count is the decayed number of objects at the time countedAt.
	count     float64
	countedAt time.Time
}

func (o *objects) completed(jobs []schedule.Completion, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.count *= faded(now.Sub(o.countedAt))
	o.countedAt = now
	for _, job := range jobs {
		o.count += float64(len(job.NewBlocks))
		if job.Was.Level == 0 && len(job.Sources) > 0 {
			o.count += float64(len(job.Sources))
			o.judgeShard(job, now)
		}
	}
}

func (o *objects) judgeShard(job schedule.Completion, now time.Time) {
	if o.shared == nil {
		o.shared = map[uint32]time.Time{}
	}
	var bytes float64
	for _, block := range job.NewBlocks {
		bytes += float64(block.GetSize())
	}
	canGrow := bytes/float64(len(job.Sources))*bill.SharedSegments <= bill.LargeJobBytes
	newest, _ := metastorev1.ParseID(job.Sources[len(job.Sources)-1]) // A job has no invalid id.
	delete(o.shared, job.Shard)
	if canGrow && haveManyServices(job.NewBlocks) {
		o.shared[job.Shard] = newest.Timestamp()
	}
	maps.DeleteFunc(o.shared, func(_ uint32, at time.Time) bool { return now.Sub(at).Abs() > sharedFor })
}

func haveManyServices(blocks []*metastorev1.BlockMeta) bool {
	if len(blocks) >= bill.SharedServices {
		return true
	}
	services := map[[2]string]bool{}
	for _, sealed := range blocks { // A poll leaves the datasets of its results undecoded.
		encoded, _ := sealed.MarshalVT()
		block := &metastorev1.BlockMeta{}
		_ = block.UnmarshalVT(encoded) // The block has been validated.
		for _, dataset := range block.Datasets {
			if dataset.Name != 0 {
				services[[2]string{block.TenantName(), block.StringAt(dataset.Name)}] = true
			}
		}
	}
	return len(services) >= bill.SharedServices
}

func (o *objects) isShared(shard uint32) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.shared[shard].IsZero()
}

func faded(after time.Duration) float64 { return math.Exp(-after.Seconds() / objectsMemory.Seconds()) }

// restart begins a new count, for a new term of leadership.
func (o *objects) restart() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.count = 0
}

// rate returns the objects per second, given how long the replica has led. It returns nil if that is too short.
func (o *objects) rate(led time.Duration, now time.Time) *float64 {
	if led < objectsKnownAfter {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return new(o.count * faded(now.Sub(o.countedAt)) / (1 - faded(led)) / objectsMemory.Seconds())
}
