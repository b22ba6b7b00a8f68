package simcluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
)

// This file has clients that repeat a push. Each attempt is a datum, because it has its own segment. Workers before
// Pyroscope 2.5 may drop one attempt, and a rebuild may leave one out. So the push is present if a query finds either.

// repeatEvery is the mean number of pushes for each one that is repeated.
const repeatEvery = 10

// repeat creates second attempts for some profiles of a writer's last segment. Half of them get a new id.
func (m *model) repeat(last []*datum, made time.Time) (data []*datum) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, first := range last {
		if first.Lane >= steadyTenants && first.other == nil && made.After(first.tenant.silentUntil) && rand.N(repeatEvery) == 0 {
			data = append(data, first.again(made, rand.N(2) == 0))
		}
	}
	return data
}

// again creates the second attempt of a push. The caller holds the model's lock.
func (d *datum) again(made time.Time, newID bool) *datum {
	second := d.tenant.send(0, made)
	second.service = d.service
	second.original = d
	second.newID = newID
	second.other = d
	d.other = second
	return second
}

// push returns the first attempt, which decides the profile's series and time.
func (d *datum) push() *datum {
	if d.original != nil {
		return d.original
	}
	return d
}

// sentTwiceAlike reports whether the datum's push has two attempts with the same id.
func (d *datum) sentTwiceAlike() bool { return d.other != nil && !d.newID && !d.other.newID }

// takenElsewhere reports whether a job has taken the push's other attempt without this one.
func (d *datum) takenElsewhere() bool {
	return d.other != nil && slices.ContainsFunc(d.other.objects, func(o *object) bool {
		return o.level > 0 && !slices.Contains(d.objects, o)
	})
}

// showsRetry reports whether the bucket shows that a block has its own attempt of the pushes that it shares with another.
// A segment needs one other profile of a service that the other block has. A result must also share at most half of its
// profiles, in a shard without losses. The caller holds the model's lock.
func (m *model) showsRetry(o, other *object) bool {
	theirs := other.data.all()
	var shared, live, own int
	for _, d := range o.data.all() {
		isShared := slices.ContainsFunc(theirs, func(x *datum) bool { return x.push() == d.push() })
		ofService := slices.ContainsFunc(theirs, func(x *datum) bool { return x.tenant == d.tenant && x.service == d.service && !m.mayLack(x) })
		switch {
		case isShared:
			shared++
		case m.mayLack(d):
		case ofService && d.other == nil:
			own++
			fallthrough
		default:
			live++
		}
	}
	if o.level == 0 || other.level == 0 {
		return o.level > 0 || own > 0
	}
	at, _ := blockobject.Parse(o.name)
	for name, x := range m.objects {
		if lost, _ := blockobject.Parse(name); lost.Shard == at.Shard && (x.lost || !x.removing.IsZero()) {
			return false
		}
	}
	return own > 0 && shared <= live
}

// judgeDropped checks that an attempt does not come back beside the block in whose favour compaction has dropped it. The
// slice holds the listed object of each datum. The caller holds the model's lock.
func (m *model) judgeDropped(in []*object) {
	for _, o := range slices.DeleteFunc(slices.Compact(slices.Clone(in)), func(o *object) bool { return o == nil }) {
		for _, d := range o.dropped {
			back := in[d.Serial]
			if back == nil {
				d.seenOnce = time.Now()
			} else if !d.seenOnce.IsZero() && back != o && !d.mayCountTwice(back, o) && !m.mayRetryCountTwice(d) {
				m.violate(RuleOnce, fmt.Sprintf("%s is back in %s, although %s has its push", d, back.name, o.name), d.tenant, back, o)
			}
		}
	}
}
