package deadletters

import (
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A run of arrivals ends after arrivalGap without one. Blocks older than freshAge are the backlog of an outage that is over.
const arrivalGap, freshAge = time.Minute, 90 * time.Second

// arrivals counts the new blocks that keep coming as dead letters. Their writers may never reach a router, so no call fails.
type arrivals struct {
	mu          sync.Mutex
	first, last time.Time
	blocks      uint64
}

func (a *arrivals) note(block *metastorev1.BlockMeta) {
	id, err := ulid.Parse(block.GetId())
	if err != nil || time.Since(id.Timestamp()) > freshAge {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.last) > arrivalGap {
		a.first = time.Now()
		a.blocks = 0
	}
	a.last = time.Now()
	a.blocks++
}

func (a *arrivals) describe(response *nodev1.GetDLQStatusResponse) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.last) <= arrivalGap {
		response.Arrivals = a.blocks
		response.ArrivingFor = int64(a.last.Sub(a.first))
	}
}
