package turns

import "time"

// A node is congested once lateReads reads have each waited for lateAfter. Pyroscope gives a query 20 s, in which it
// may need several reads, one after the other.
const lateReads, lateAfter = 8, 3 * time.Second

// Congested reports whether a tenant's new read would only lengthen a queue that is seconds long. Other tenants count
// once each, because they share the slots equally however many reads they have.
func (t *Turns) Congested(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting[short])+len(t.waiting[long]) < lateReads {
		return false
	}
	now, own, others := t.now(), 0, map[*tenant]bool{}
	for _, waiting := range t.waiting {
		for _, r := range waiting {
			switch {
			case now.Sub(r.arrived)-r.spent < lateAfter:
			case r.tenant.name == name:
				own++
			default:
				others[r.tenant] = true
			}
		}
	}
	return own+len(others) >= lateReads
}
