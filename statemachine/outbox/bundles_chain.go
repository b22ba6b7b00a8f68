package outbox

import (
	"fmt"
	"iter"
	"slices"
)

// A transfer names only its predecessor, so a chain is read backwards from its end. But the chain to a lost group grows for days.
// Readers therefore go back by at most tailTransfers, and find any earlier transfers by searching the jobs from the oldest one on.
// They can then stop at any transfer, and never hold a whole chain in memory.
const tailTransfers = 32

// tail returns the last waiting transfers up to a position, in order, and the number of the transfer before them.
func (l *jobList) tail(at Position) (waiting []Entry, before uint64, err error) {
	for len(waiting) < tailTransfers {
		transfer, err := l.find(at)
		if err != nil {
			return nil, 0, err
		}
		if transfer == nil {
			break
		}
		if transfer.GetPrevious() >= at.Number {
			return nil, 0, fmt.Errorf("%w: transfer %d of stream %d to tenant %q has the invalid predecessor %d",
				errRow, at.Number, at.Stream, at.Tenant, transfer.GetPrevious())
		}
		waiting = append(waiting, Entry{at, transfer})
		at.Number = transfer.GetPrevious()
	}
	slices.Reverse(waiting)
	return waiting, at.Number, nil
}

// upTo lists a tenant's waiting transfers up to a position, starting with the oldest.
func (l *jobList) upTo(last Position) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		jobs, err := l.decode(last.Stream)
		if err != nil {
			yield(Entry{}, err)
			return
		}
		part := uint16(1) << partOf(last.Tenant)
		for _, job := range jobs {
			if job.number > last.Number {
				return
			}
			if job.parts&part == 0 {
				continue
			}
			at := Position{last.Stream, job.number, last.Tenant}
			transfer, err := l.find(at)
			if transfer == nil && err == nil {
				continue
			}
			if !yield(Entry{at, transfer}, err) || err != nil {
				return
			}
		}
	}
}

// finished returns the number of a tenant's last finished transfer, given the position of the last issued one.
func (l *jobList) finished(issued Position) (uint64, error) {
	waiting, before, err := l.tail(issued)
	if len(waiting) == tailTransfers {
		for first, err := range l.upTo(Position{issued.Stream, before, issued.Tenant}) {
			return first.GetPrevious(), err
		}
	}
	return before, err
}

// entries lists a tenant's waiting transfers in a stream.
func (l *jobList) entries(shard uint32, tenant string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if len(l.jobs) == 0 && !l.undecoded {
			return
		}
		issued, _, err := l.cache.issued(pairKey(shard, tenant))
		if err != nil {
			yield(Entry{}, err)
			return
		}
		waiting, before, err := l.tail(Position{shard, issued, tenant})
		if err != nil {
			yield(Entry{}, err)
			return
		}
		if len(waiting) == tailTransfers {
			for entry, err := range l.upTo(Position{shard, before, tenant}) {
				if !yield(entry, err) || err != nil {
					return
				}
			}
		}
		for _, entry := range waiting {
			if !yield(entry, nil) {
				return
			}
		}
	}
}
