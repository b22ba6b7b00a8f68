package delivery

import (
	"errors"
	"iter"
	"slices"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// planner makes one plan.
type planner struct {
	*Loop
	now    time.Time
	outbox Outbox
	route  Route
	plan   Plan
	rows   int

	open map[rangeKey]*Batch
}

// lack is what a pair was left for.
type lack int

const (
	nothing lack = iota
	// Room in a batch, or for one.
	room
	// Room for another attempt at a group that failed.
	attempt
	lacks
)

// Plan decides on one state of the outboxes: what to send, and what to forget. Pairs
// have their turn in the order in which they began to wait; those that the plan before
// had no room for come first, and those that it looked at last. A batch that is planned
// is on its way.
func (l *Loop) Plan(now time.Time, outbox Outbox, route Route) (Plan, error) {
	p := &planner{Loop: l, now: now, outbox: outbox, route: route, open: map[rangeKey]*Batch{}}
	found, err := p.discover()
	served := false
	if err == nil {
		p.rows = 0
		served, err = p.serve()
	}
	if err != nil {
		for _, batch := range p.plan.Batches {
			l.ended(batch)
		}
		return Plan{}, err
	}
	l.forget()
	for _, batch := range p.plan.Batches {
		batch.sort()
	}
	p.plan.More, p.plan.Empty = !found || !served, found && len(l.queue) == 0
	p.startGathering()
	l.acking = l.acking || len(p.plan.Acks) > 0
	return p.plan, nil
}

// discover puts pairs into the queue that have transfers which were made since the plan
// before. It reports whether it found all.
func (p *planner) discover() (bool, error) {
	listed := make(map[uint32]bool, len(p.found))
	for s, err := range p.outbox.Streams() {
		if err != nil {
			return false, err
		}
		listed[s.Stream] = true
		at, known := p.found[s.Stream]
		if !known || at.incarnation != s.Incarnation {
			at = found{Position{Stream: s.Stream}, s.Incarnation}
		}
		if s.Waiting && at.Number <= s.Last {
			for next, err := range p.outbox.After(at.Position) {
				if err != nil {
					return false, err
				}
				if p.rows++; p.rows > p.config.ScanRows {
					p.found[s.Stream] = at
					return false, nil
				}
				p.wait(next.pair()).found(Mark{s.Incarnation, next.Number})
				p.gathered(next.pair())
				at.Position = next
			}
		}
		// Behind all that were made so far.
		at.Position = Position{Stream: s.Stream, Number: s.Last + 1}
		p.found[s.Stream] = at
	}
	for stream := range p.found {
		if !listed[stream] {
			delete(p.found, stream) // it may come back
		}
	}
	return true, nil
}

// wait puts a pair into the queue.
func (l *Loop) wait(pair Pair) *chain {
	c := l.chain(pair)
	if !c.queued {
		c.queued = true
		l.queue = append(l.queue, c)
	}
	return c
}

// serve looks at the pairs in the queue. It reports whether it saw all.
func (p *planner) serve() (bool, error) {
	left := &p.left
	var failed error
	seen := 0
	for ; seen < len(p.queue); seen++ {
		if p.rows++; p.rows > p.config.ScanRows && seen > 0 {
			break
		}
		c := p.queue[seen]
		waits, lacking, err := p.look(c)
		if err != nil {
			failed = err
			break
		}
		if waits {
			left[lacking] = append(left[lacking], c)
		} else {
			delete(p.pairs, c.pair)
		}
	}
	// Groups that work come first: any number of those that failed may wait.
	all := seen == len(p.queue)
	p.plan.Crowded = p.plan.Crowded || len(left[room]) > 0 || len(p.plan.Acks) == p.config.Acks
	p.queue = slices.Delete(p.queue, 0, seen)
	for _, lacking := range []lack{room, attempt, nothing} {
		p.queue = append(p.queue, left[lacking]...)
		clear(left[lacking])
		left[lacking] = left[lacking][:0]
	}
	return all, failed
}

// look decides about the transfers of a pair, and reports whether there are any. It
// tells what those that were left lack, if none was sent: a pair that had its turn lets
// others have theirs.
func (p *planner) look(c *chain) (waiting bool, lacking lack, err error) {
	pair := c.pair
	waits := c.inFlight || p.pausing(&c.trouble)
	switch {
	case waits:
	case c.last == (Mark{}):
		return false, nothing, nil
	case c.accepted.Incarnation == c.last.Incarnation && c.accepted.Number >= c.last.Number && p.found[pair.Stream].incarnation == c.last.Incarnation:
		// Nothing is left to send, so nothing need be read.
		p.ack(pair, c.last)
		return true, nothing, nil
	}
	if c.failures == 0 && c.unacked(p.found[pair.Stream].incarnation) {
		p.ack(pair, c.accepted)
	}
	if c.accepted == (Mark{}) || c.failures == 0 && c.accepted.Compare(c.last) <= 0 || p.acking {
		// The ack needed no read, and transfers that cannot be sent need none either.
		if waits {
			return true, nothing, nil
		}
		if group, ref, known := p.route(pair); known {
			key := keyOf(group, ref)
			if batch := p.open[key]; batch != nil && (c.alone || batch.full(p.config)) {
				return true, room, nil
			} else if may, lacking := p.roomFor(key); batch == nil && !may {
				return true, lacking, nil
			}
		}
	}
	return p.lookAtChain(pair, c, waits)
}

// lookAtChain is the part of look that reads the outbox.
func (p *planner) lookAtChain(pair Pair, c *chain, waits bool) (waiting bool, lacking lack, err error) {
	var batch *Batch
	waiting = c.inFlight
	for row, err := range p.transfersOf(pair, c) {
		if err != nil {
			return true, nothing, err
		}
		waiting = true
		p.rows++
		if p.accepted(c, row) {
			continue
		}
		if waits {
			return true, nothing, nil
		}
		next, lacking, err := p.send(c, row, batch)
		if err != nil || batch != nil && next == nil {
			p.plan.Crowded = p.plan.Crowded || lacking == room
			return true, nothing, err
		}
		if next == nil {
			return true, lacking, nil
		}
		batch = next
	}
	return waiting, nothing, nil
}

// transfersOf lists a pair's waiting transfers. While all goes well it leaves out the accepted ones, whose ack needs no read.
func (p *planner) transfersOf(pair Pair, c *chain) iter.Seq2[Row, error] {
	finder, finds := p.outbox.(Finder)
	incarnation := p.found[pair.Stream].incarnation
	if !finds || c.failures > 0 || c.last.Incarnation != incarnation || c.accepted.Compare(c.last) >= 0 {
		return p.outbox.Chain(pair)
	}
	c.unsent = slices.DeleteFunc(c.unsent, func(number uint64) bool { return c.accepted.Compare(Mark{incarnation, number}) >= 0 })
	return func(yield func(Row, error) bool) {
		for _, number := range c.unsent {
			at := Position{pair.Stream, number, pair.Tenant}
			transfer, err := finder.Find(at)
			if transfer == nil && err == nil {
				continue // another relay has delivered it
			}
			if !yield(Row{at, incarnation, transfer}, err) {
				return
			}
		}
	}
}

// accepted puts a row that was accepted into the acks, and reports whether it was.
func (p *planner) accepted(c *chain, row Row) bool {
	if c.accepted.Incarnation != row.Incarnation || c.accepted.Number < row.Number {
		return false
	}
	p.ack(row.pair(), Mark{row.Incarnation, row.Number})
	return true
}

// ack has a pair's transfers forgotten up to one, if there is room for that.
func (p *planner) ack(pair Pair, upTo Mark) {
	acks := p.plan.Acks
	switch last := len(acks) - 1; {
	case p.acking:
	case last >= 0 && acks[last].GetStream() == pair.Stream && acks[last].GetTenant() == pair.Tenant:
		acks[last].Number = max(acks[last].Number, upTo.Number)
	case len(acks) < p.config.Acks:
		p.plan.Acks = append(acks, &raftlogv1.TransferAck{Stream: pair.Stream, Tenant: pair.Tenant, Incarnation: upTo.Incarnation, Number: upTo.Number})
	}
}

// send puts a row into a batch: the one that the row before it is in, if there is
// one. It returns nil if the row has to wait, and what for unless it is for time.
func (p *planner) send(c *chain, row Row, batch *Batch) (*Batch, lack, error) {
	group, ref, known := p.route(row.pair())
	if !known {
		p.fail(&c.trouble, p.now, ErrUnrouted, p.config.BackoffMin, p.config.BackoffMax)
		p.pausing(&c.trouble)
		return nil, nothing, nil
	}
	key := keyOf(group, ref)
	if batch == nil {
		batch = p.open[key]
	}
	if batch == nil {
		if may, lacking := p.roomFor(key); !may {
			return nil, lacking, nil
		}
	} else if c.alone || batch.full(p.config) {
		return nil, room, nil
	}
	blocks, err := p.outbox.Load(row)
	switch {
	case errors.Is(err, ErrBroken):
		p.fail(&c.trouble, p.now, err, p.config.PairBackoffMin, p.config.PairBackoffMax)
		p.pausing(&c.trouble)
		return nil, nothing, nil
	case err != nil:
		return nil, nothing, err
	}
	transfer := &raftlogv1.OutgoingTransfer{
		Stream: row.Stream, Incarnation: row.Incarnation, Tenant: row.Tenant,
		Previous: row.GetPrevious(), Number: row.Number, Blocks: blocks, DeletedUntil: row.GetDeletedUntil(),
	}
	size := transfer.SizeVT()
	if batch != nil && batch.Bytes+size > p.config.BatchBytes {
		return nil, room, nil
	}
	if batch == nil {
		batch = &Batch{Group: group, Range: ref, single: c.alone}
		p.start(key, batch)
	}
	batch.Transfers = append(batch.Transfers, transfer)
	batch.MadeAt, batch.chains = append(batch.MadeAt, row.GetMadeAt()), append(batch.chains, c)
	batch.Bytes += size
	c.inFlight = true
	return batch, nothing, nil
}

// pausing tells whether a failure is too recent.
func (p *planner) pausing(t *trouble) bool { return p.waitsUntil(t.notBefore) }

// waitsUntil reports whether a time is in the future, and if so asks for another plan by then.
func (p *planner) waitsUntil(end time.Time) bool {
	if !end.After(p.now) {
		return false
	}
	if p.plan.Again.IsZero() || end.Before(p.plan.Again) {
		p.plan.Again = end
	}
	return true
}

// roomFor tells whether a batch to a range may be sent now, and what it lacks if
// not: nothing but time if the range gathers transfers, or its group pauses or is being tried.
func (p *planner) roomFor(key rangeKey) (bool, lack) {
	full := p.inFlight >= p.config.Concurrency || p.busy[key]
	d := p.groups[key.group]
	switch {
	case p.open[key] == nil && p.gathers(key):
		return false, nothing
	case d == nil || d.failures == 0:
		return !full, room
	case p.pausing(&d.trouble) || d.inFlight > 0:
		return false, nothing
	default:
		return !full && p.probes < max(1, p.config.Concurrency/2), attempt
	}
}

func (p *planner) start(key rangeKey, batch *Batch) {
	d := p.group(key.group)
	batch.probe = d.failures > 0
	p.open[key], p.busy[key] = batch, true
	d.inFlight++
	p.inFlight++
	if batch.probe {
		p.probes++
	}
	p.plan.Batches = append(p.plan.Batches, batch)
}

// forget drops the memory of groups that nothing is known of.
func (l *Loop) forget() {
	for id, d := range l.groups {
		if d.failures == 0 && d.inFlight == 0 {
			delete(l.groups, id)
		}
	}
}
