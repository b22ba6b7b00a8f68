package index

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// Encoded is a block of a tenant that is outside the index.
type Encoded struct {
	Tenant string
	Shard  uint32
	// Transfer is the number of the transfer in which the block waits, or 0 if the tenant's group has accepted it.
	Transfer uint64
	// Block is a valid metastore.v1.BlockMeta, as MarshalVT encodes it.
	Block []byte
}

// direct matches a query against encoded blocks, without a dictionary. Its results must equal those of an index shard
// with the same blocks (TestDirectMatchesIndex).
type direct struct {
	blockExporter
	query *Query
	cost  *nodev1.QueryCost
	// needles holds label values that the query requires. A block can match only if its encoded bytes contain all of these values.
	needles [][]byte
	// The field labels groups the matchers by label name. The field required is the number of labels that must be present in a
	// matching label set.
	labels   map[string]*labelRule
	required int
	// The field rules caches the result of looking up each string of the current block in the map d.labels. The field sets counts
	// the label sets tested so far.
	rules []*labelRule
	sets  uint64
	// The field set is a buffer for one label set. The field projected is a buffer for those of its labels that go into the
	// response.
	set, projected []int32
	// hidesIndexes is true if the query asks for tenant-wide indexes that the current block must hide; see deleted.go.
	hidesIndexes bool
}

// labelRule holds all matchers for one label name.
type labelRule struct {
	matchers []*labels.Matcher
	required bool
	// verdicts caches the match result for each value. It is nil if the rule is a single = or != matcher.
	verdicts map[string]bool
	// seenIn is the sequence number (see direct.sets) of the last label set that contained this label. It is used to ignore all but
	// the first occurrence of the label in a label set.
	seenIn uint64
}

// noRule marks a string that no matcher uses as its label name.
var noRule = &labelRule{}

// maxVerdicts limits the cached results per rule. maxNeedles limits the substring searches per block.
const maxVerdicts, maxNeedles = 4096, 4

func newDirect(q *Query, cost *nodev1.QueryCost) *direct {
	d := &direct{query: q, cost: cost, labels: make(map[string]*labelRule, len(q.Matchers))}
	for _, matcher := range q.Matchers {
		rule := d.labels[matcher.Name]
		if rule == nil {
			rule = &labelRule{}
			d.labels[matcher.Name] = rule
		}
		rule.matchers = append(rule.matchers, matcher)
		plain := matcher.Type == labels.MatchEqual || matcher.Type == labels.MatchNotEqual
		if rule.verdicts == nil && (!plain || len(rule.matchers) > 1) {
			rule.verdicts = map[string]bool{}
		}
		if selector.NeedsPresence(matcher) && !rule.required {
			rule.required = true
			d.required++
		}
		if matcher.Type == labels.MatchEqual && len(d.needles) < maxNeedles {
			d.needles = append(d.needles, []byte(matcher.Value))
		}
	}
	return d
}

func (r *labelRule) accepts(value string) bool {
	verdict, known := r.verdicts[value]
	if known {
		return verdict
	}
	verdict = !slices.ContainsFunc(r.matchers, func(m *labels.Matcher) bool { return !m.Matches(value) })
	if r.verdicts != nil && len(r.verdicts) < maxVerdicts {
		r.verdicts[strings.Clone(value)] = verdict // clone the key, or it would keep its whole block in memory
	}
	return verdict
}

// selects reports whether a label set of the current block passes all matchers.
func (d *direct) selects(set []int32) bool {
	if d.hidesIndexes {
		service, _ := d.block.serviceIn(set)
		return d.query.Service == "" || d.query.Service == service
	}
	if len(d.labels) == 0 {
		return true
	}
	d.sets++
	present := 0
	for i := 0; i < len(set); i += 2 {
		rule := d.rules[set[i]]
		if rule == nil {
			rule = d.labels[d.block.strings[set[i]]]
			if rule == nil {
				rule = noRule
			}
			d.rules[set[i]] = rule
		}
		if rule == noRule || rule.seenIn == d.sets {
			continue
		}
		rule.seenIn = d.sets
		if !rule.accepts(d.block.strings[set[i+1]]) {
			return false
		}
		if rule.required {
			present++
		}
	}
	return present == d.required
}

// open parses a block. It returns false if the query certainly selects none of the block's datasets.
func (d *direct) open(ctx context.Context, e Encoded) (bool, error) {
	d.cost.BlocksTested++
	if d.cost.BlocksTested%contextInterval == 0 {
		err := turn.Await(ctx)
		if err != nil {
			return false, err
		}
	}
	key := ShardKey{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}
	if e.Transfer > 0 {
		key.Keyspace = clusterv1.Keyspace_KEYSPACE_STREAM
	}
	for _, needle := range d.needles {
		if !bytes.Contains(e.Block, needle) {
			d.query.worked(key, 1)
			return false, nil
		}
	}
	d.query.worked(key, 1+decodeWork)
	err := d.block.parse(e.Block)
	if err != nil || !d.block.head.overlaps(d.query.Time) {
		return false, err
	}
	d.cost.BlocksDecoded++
	d.rules = slices.Grow(d.rules[:0], len(d.block.strings))[:len(d.block.strings)]
	clear(d.rules)
	return true, nil
}

// eachSelected calls fn for each label set that the query selects in one dataset of the current block, until fn returns false.
func (d *direct) eachSelected(of *dataset, fn func(set []int32) bool) error {
	_, asked := slices.BinarySearch(d.query.Tenants, d.block.strings[of.tenant])
	if !asked || !of.overlaps(d.query.Time) || d.query.Services != nil && d.query.deleted(d.block.strings, &d.block.head, of) {
		return nil
	}
	r := reader{rest: of.series}
	for len(r.rest) > 0 {
		d.set = d.block.nextSet(&r, d.set)
		if r.failed {
			return errEncoded
		}
		if d.selects(d.set) && !fn(d.set) {
			break
		}
	}
	return nil
}

// selected encodes the current block with its selected datasets, or returns nil if it has none. The result is valid
// until the next block is opened.
func (d *direct) selected() ([]byte, error) {
	if d.query.Service != "" && !d.block.mayHold(d.query.Service, d.query.Tenants) {
		return nil, nil
	}
	defer d.export.reset()
	room, begun := d.query.room(d.cost.BytesReturned), false
	affected := d.query.Services != nil && slices.ContainsFunc(d.block.datasets, func(of dataset) bool {
		return d.query.deleted(d.block.strings, &d.block.head, &of)
	})
	d.hidesIndexes = affected && selector.AsksForIndexes(d.query.Matchers)
	for i := range d.block.datasets {
		if affected && d.query.omits(d.block.strings, &d.block.head, &d.block.datasets[i]) {
			continue
		}
		kept, fits := false, true
		err := d.eachSelected(&d.block.datasets[i], func(set []int32) bool {
			if !begun {
				d.begin()
			}
			if !kept {
				d.beginDataset(i)
			}
			begun, kept = true, true
			if len(d.query.Labels) == 0 {
				return false
			}
			d.projected = d.projected[:0]
			for _, name := range d.query.Labels {
				at := d.block.find(set, name)
				if at >= 0 {
					d.projected = append(d.projected, set[at], set[at+1])
				}
			}
			d.addSet(d.projected)
			// A query can repeat a label name many times, which inflates the result. So check the result's size after each label
			// set.
			fits = uint64(len(d.out)+len(d.export.packed)) <= room
			return fits
		})
		if err != nil {
			return nil, err
		}
		if !fits {
			return nil, ErrTooLarge
		}
		if kept {
			d.out = d.export.endDataset(d.out, &d.block.datasets[i])
		}
	}
	if !begun {
		return nil, nil
	}
	d.out = d.export.appendStrings(d.out)
	return d.out, d.export.err
}

// running is the common state of BlockSearch and LabelSearch.
type running struct {
	query  Query
	cost   *nodev1.QueryCost
	direct *direct // nil until a block is added
}

func (s *running) open(ctx context.Context, e Encoded) (bool, error) {
	if s.direct == nil {
		s.direct = newDirect(&s.query, s.cost)
	}
	return s.direct.open(ctx, e)
}

// Add searches a block that is not in the index. The block must belong to one of the query's tenants.
func (s *BlockSearch) Add(ctx context.Context, e Encoded) error {
	if open, err := s.open(ctx, e); !open {
		return err
	}
	encoded, err := s.direct.selected()
	if encoded == nil || err != nil {
		return err
	}
	if s.query.Visit != nil {
		return s.query.Visit(encoded)
	}
	if e.Tenant != s.current.Tenant || e.Shard != s.current.Shard {
		s.added, s.current = s.found.finish(s.current, s.added), ShardKey{Tenant: e.Tenant, Shard: e.Shard}
	}
	s.found.add(s.direct.block.head.id, e.Transfer, encoded)
	s.cost.BytesReturned += uint64(len(encoded))
	return s.query.grown(s.cost.BytesReturned)
}

// Add is like BlockSearch.Add.
func (s *LabelSearch) Add(ctx context.Context, e Encoded) error {
	open, err := s.open(ctx, e)
	for i := 0; open && err == nil && i < len(s.direct.block.datasets); i++ {
		malformed := s.direct.eachSelected(&s.direct.block.datasets[i], func(set []int32) bool {
			err = s.project(set)
			return err == nil
		})
		err = cmp.Or(malformed, err)
	}
	return err
}

// project reduces a label set of the current block to the requested labels, and adds the result to the response.
func (s *LabelSearch) project(set []int32) error {
	for i, name := range s.query.Labels {
		s.values[i] = ""
		if at := s.direct.block.find(set, name); at >= 0 {
			s.values[i] = s.direct.block.strings[set[at+1]]
		}
	}
	s.key = appendProjectionKey(s.key[:0], s.values)
	if _, known := s.found.values[string(s.key)]; known {
		return nil
	}
	copies := make([]string, len(s.values))
	for i, value := range s.values {
		copies[i] = strings.Clone(value) // clone the value, or it would keep its whole block in memory
	}
	return s.found.add(string(s.key), copies)
}
