package owner

import (
	"fmt"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// silence is how long an owner must have left its marker unchanged before it counts as stopped. It does not depend on
// this node's interval, because the owner may have other settings.
const silence = watchIntervals * MaxInterval

// activity is what a node has seen of the writes of the owner's marker. It compares reads, and times them with the node's
// monotonic clock, so no wall clock matters.
type activity struct {
	// content is the marker object at the last successful read. It is empty if there was none.
	content string
	// first and last are the times of the first and the last read that returned this content.
	first, last time.Time
	// request is the id of the takeover that is waiting, and requestSaw is the content at its first attempt.
	request, requestSaw string
}

func (a *activity) note(content string, started time.Time) {
	if content != a.content {
		a.content = content
		a.first = time.Now() // The owner may have written during a slow read.
	}
	a.last = started
}

// checkStopped returns an error unless the writer of the marker has stopped (invariant running-owners-keep-the-bucket).
// The caller retries ErrNotReady with the same request id. For example:
//
//	 0 s  the node starts, and reads marker A
//	12 s  a takeover finds A: ErrNotReady
//	18 s  its retry finds B: ErrUnwise. If it had still found A at 30 s, it would have passed.
func (g *Guard) checkStopped(owner, advice string, request *nodev1.OperateRequest) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	a, id := &g.activity, string(request.GetRequestId())
	if a.requestSaw == "" || a.request != id {
		a.request, a.requestSaw = id, a.content
	}
	switch {
	case a.content == "" || a.last.Sub(a.first) >= silence:
		a.requestSaw = ""
		return nil
	case a.content != a.requestSaw:
		a.requestSaw = ""
		return fmt.Errorf("%w: %s is still running, and owns %s; nothing was changed: "+
			"if this cluster is to replace it, stop it for good, and repeat the command%s", fault.ErrUnwise, owner, g.bucket, advice)
	}
	return fmt.Errorf("%w: it takes up to %s to see whether %s still runs", fault.ErrNotReady, silence, owner)
}
