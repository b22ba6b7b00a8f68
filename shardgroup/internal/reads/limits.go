package reads

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/shardgroup/overrides"
	"github.com/skerrydb/skerry/statemachine"
)

// limits bounds the reads of a node: how many there are, how many of them work in
// the store at a time, how long, and the memory of the answers that these build.
//
//	enter ─► read index round ─► turns ─► read the store, take memory ─► leave
//	  └ refused when full          └ see package turns   └ waits a second at most
//
// All reads of data come by here, whichever router asks. What is for one tenant stands in
// bounds.
type limits struct {
	most    int // that read or wait
	turns   *turns.Turns
	time    time.Duration // that one read may work
	own     func(tenant string) overrides.ReadLimits
	memory  *wirecodec.Memory
	metrics *metrics
	usage   *readUsage

	mu      sync.Mutex
	entered int
	tenants map[string]int // of them, by tenant
	asked   map[asker]int  // and by group: a question reads in each group that has some of the answer
}

type asker struct {
	tenant string
	group  uint64
}

// asks tells questions, for which tenants have limits of their own, from what workers and
// operators read: compaction goes on however little a tenant may ask.
func (k readKind) asks() bool { return k.kind == questionBlocks || k.kind == questionLabels }

func newLimits(options Options, metrics *metrics, usage *readUsage) *limits {
	return &limits{
		most: options.MaxReads + options.MaxQueuedReads, tenants: map[string]int{}, asked: map[asker]int{},
		turns: turns.New(options.MaxReads), own: func(string) overrides.ReadLimits { return overrides.ReadLimits{} },
		time: options.QueryTimeout, metrics: metrics, memory: wirecodec.NewMemory(options.MaxAnswersBytes), usage: usage,
	}
}

// bounds are what the reads of one tenant may take.
type bounds struct {
	overrides.ReadLimits               // its own; nil for none
	places               int           // for reads that work or wait
	time                 time.Duration // that one may work
}

// of returns the bounds of a read. No tenant gets more than three quarters of the places;
// "" is for none or all.
func (l *limits) of(who readKind) bounds {
	b := bounds{places: l.most, time: l.time}
	if who.tenant == "" {
		return b
	}
	b.places = (3*l.most + 3) / 4
	if who.asks() {
		b.ReadLimits = l.own(who.tenant)
	}
	if b.Time != nil {
		b.time = *b.Time
	}
	return b
}

// enter must be followed by leave if it returns nil.
func (l *limits) enter(who readKind, group uint64) error {
	own, tenant, as := l.of(who), who.tenant, asker{who.tenant, group}
	l.mu.Lock()
	defer l.mu.Unlock()
	if own.AtATime != nil && l.asked[as] >= int(*own.AtATime) {
		l.metrics.readsRefused.WithLabelValues("tenant").Inc()
		return fmt.Errorf("%w: tenant %.64q asks %d questions at a time, as many as it may: try again later, or raise its skerry_max_reads in the overrides file", fault.ErrOverloaded, tenant, *own.AtATime)
	}
	if l.entered >= l.most || l.tenants[tenant] >= own.places {
		l.metrics.readsRefused.WithLabelValues("queue").Inc()
		l.usage.refused()
		return fmt.Errorf("%w: %d reads are in progress or wait on the node: try again later, or raise the node's limit of reads", fault.ErrOverloaded, l.entered)
	}
	l.entered++
	l.tenants[tenant]++
	if who.asks() {
		l.asked[as]++
	}
	l.metrics.readsInProgress.Inc()
	return nil
}

func (l *limits) leave(who readKind, group uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.metrics.readsInProgress.Dec()
	l.entered--
	if l.tenants[who.tenant]--; l.tenants[who.tenant] == 0 {
		delete(l.tenants, who.tenant)
	}
	if !who.asks() {
		return
	}
	as := asker{who.tenant, group}
	if l.asked[as]--; l.asked[as] == 0 {
		delete(l.asked, as)
	}
}

// growth is called with the size of an answer as it grows.
type growth func(bytes uint64) error

// within runs a read when it is its turn, for no longer than a read may work,
// and with memory for its answer. A read that takes longer is refused for good: it would on
// every replica.
func (l *limits) within(ctx context.Context, who readKind, read func(context.Context, growth) (any, error)) (any, error) {
	own := l.of(who)
	turn, err := l.turns.Begin(ctx, who.tenant, own.time)
	if err != nil {
		return nil, err
	}
	defer func() {
		turn.End()
		l.usage.took(who, turn.Spent())
	}()
	share := wirecodec.ShareOf(ctx)
	if share == nil { // nobody tells when the answer is sent
		share = l.memory.Share()
		defer share.Close()
	}
	answer, err := read(turn, (&growing{turn: turn, share: share, most: own.AnswerBytes}).to)
	switch {
	case errors.Is(err, turns.ErrSpent):
		l.metrics.readsRefused.WithLabelValues("time").Inc()
		return nil, fmt.Errorf("%w than %s: narrow the time range or the selector", fault.ErrTooSlow, own.time)
	case errors.Is(err, wirecodec.ErrNoMemory):
		l.metrics.readsRefused.WithLabelValues("bytes").Inc()
		l.usage.refused()
		return nil, fmt.Errorf("%w: %w", fault.ErrOverloaded, wirecodec.ErrNoMemory)
	}
	return answer, err
}

// growing takes memory for an answer while it is built.
type growing struct {
	turn  *turns.Read
	share *wirecodec.Share
	taken uint64
	most  *uint64 // bytes of the tenant's answers; nil for as many as fit into a message
}

const (
	// Steps in which an answer takes memory: a quarter of what it has, within these bounds.
	leastGrowth, mostGrowth = 2 << 10, 4 << 20
	// What a byte of an answer takes, with what holds blocks of 300 bytes together, in quarters.
	quartersPerByte = 7
)

func (g *growing) to(bytes uint64) error {
	if g.most != nil && bytes > *g.most {
		return fmt.Errorf("%w: it has more than the %d bytes that the tenant may have (skerry_max_answer_bytes)", statemachine.ErrTooLarge, *g.most)
	}
	if bytes <= g.taken {
		return nil
	}
	step := max(bytes-g.taken, min(max(g.taken/4, leastGrowth), mostGrowth))
	memory := int64(step * quartersPerByte / 4)
	if !g.share.TryTake(memory) {
		// Others may work meanwhile: perhaps they are who has it.
		if err := g.turn.Pause(func(ctx context.Context) error { return g.share.Take(ctx, memory) }); err != nil {
			return err
		}
	}
	g.taken += step
	return nil
}
