package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
	"github.com/skerrydb/skerry/bench/pace"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Asked holds statistics about the responses of a query run.
type Asked struct {
	// Items counts the blocks or label sets in all responses. Each item was checked.
	Items uint64
	// Bytes is the total size of all responses. It is counted only by Session.Together.
	Bytes uint64
	// Expected is the combined digest of the expected responses to all distinct queries of the run, as calculated at its start.
	Expected check.Digest
}

// PerAnswer returns the mean number of items in a response.
func (a *Asked) PerAnswer(m *pace.Measurement) float64 {
	return float64(a.Items) / float64(max(1, m.Answered()))
}

// BytesPerAnswer returns the mean size of a response, or 0 if sizes were not counted.
func (a *Asked) BytesPerAnswer(m *pace.Measurement) float64 {
	return float64(a.Bytes) / float64(max(1, m.Answered()))
}

// asking is the shared state of the callers that send one kind of query.
type asking struct {
	*Session
	*pool
	// The callers are spread over these connections.
	conns []grpc.ClientConnInterface
	// wire, if set, defers the decoding of a response until its latency has been recorded.
	wire         bool
	items, bytes atomic.Uint64
}

// pool holds the queries of one kind, with their expected responses.
type pool struct {
	// sure is the number of blocks that were stored when the expected responses were calculated.
	sure      uint64
	expected  check.Digest
	labels    bool
	questions []*question
}

// question is a query with its expected response, which has two parts. A digest (base) covers the blocks that were stored at the start
// of the run. A list (later) covers the blocks that were added since.
type question struct {
	query check.Query
	base  check.Digest
	spare *spareBlocks

	mu sync.Mutex
	// These fields track the matching blocks that were not yet stored at the start of the run. The list is complete for all block
	// indexes below the value of known. A listed block belongs in the response once it has been added.
	known uint64
	later []laterBlock
}

type laterBlock struct {
	index uint64
	id    string
	hash  uint64
}

// pool calculates the expected responses for the blocks that are stored now.
func (s *Session) pool(ctx context.Context, kind Kind) (*pool, error) {
	sure := s.Added()
	if known := s.pools[kind.Name]; known != nil && known.sure == sure {
		return known, nil
	}
	p := &pool{sure: sure, labels: kind.Labels}
	for _, query := range kind.Queries {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		q := &question{query: query, known: sure}
		// Identical queries share one expected response. For example, if the workload spans one day, all 24-hour queries have the same
		// time range.
		if same := slices.IndexFunc(p.questions, func(o *question) bool { return reflect.DeepEqual(o.query, query) }); same >= 0 {
			q = p.questions[same]
		} else if kind.Labels {
			q.base = s.g.Labels(query, sure).Digest()
		} else {
			q.base, q.spare = s.g.Blocks(&query, sure), newSpareBlocks(s.g, query, sure)
		}
		p.expected.Count += q.base.Count
		p.expected.Sum += q.base.Sum
		p.questions = append(p.questions, q)
	}
	if len(p.questions) == 0 {
		return nil, errors.New("no queries were generated for this kind of query")
	}
	s.pools[kind.Name] = p
	return p, nil
}

// Ask sends the queries of a kind round-robin, and checks each response.
func (s *Session) Ask(ctx context.Context, kind Kind, o pace.Options) (*pace.Measurement, Asked, error) {
	p, err := s.pool(ctx, kind)
	if err != nil {
		return nil, Asked{}, err
	}
	a := &asking{Session: s, pool: p, conns: s.conns}
	m, err := pace.Run(ctx, o, a.ask)
	return m, a.asked(), cmp.Or(err, ctx.Err())
}

func (a *asking) asked() Asked {
	return Asked{Items: a.items.Load(), Bytes: a.bytes.Load(), Expected: a.expected}
}

func (a *asking) ask(ctx context.Context, caller int, n uint64) (func() error, error) {
	q := a.questions[n%uint64(len(a.questions))]
	limited, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	queries := metastorev1.NewMetadataQueryServiceClient(a.conns[caller%len(a.conns)])
	if a.labels {
		answer, err := queries.QueryMetadataLabels(limited, &metastorev1.QueryMetadataLabelsRequest{
			TenantId: q.query.Tenants, StartTime: q.query.From, EndTime: q.query.To, Query: q.query.Selector(), Labels: q.query.Labels,
		})
		if err != nil {
			return nil, err
		}
		return func() error {
			a.items.Add(uint64(len(answer.GetLabels())))
			if got := check.NewHasher().LabelSets(answer.GetLabels()); got != q.base {
				return fmt.Errorf("query for the labels %v of tenants %v: the response has the digest %v, want %v",
					q.query.Labels, q.query.Tenants, got, q.base)
			}
			return nil
		}, nil
	}
	sure, _ := a.ledger.bounds()
	request := q.query.Request()
	if a.wire {
		answer, err := queryWire(limited, a.conns[caller%len(a.conns)], request)
		if err != nil {
			return nil, err
		}
		_, begun := a.ledger.bounds()
		return func() error {
			a.bytes.Add(uint64(len(answer.content)))
			blocks, err := a.decoded.hash(answer)
			if err != nil {
				return err
			}
			a.items.Add(uint64(len(blocks)))
			return q.check(a.g, blocks, sure, begun)
		}, nil
	}
	answer, err := queries.QueryMetadata(limited, request)
	if err != nil {
		return nil, err
	}
	_, begun := a.ledger.bounds()
	return func() error {
		a.items.Add(uint64(len(answer.GetBlocks())))
		return q.check(a.g, hashBlocks(answer.GetBlocks()), sure, begun)
	}, nil
}

// check verifies a response. The last two parameters are block indexes, as returned by ledger.bounds. A matching block must be in the
// response if its index is below the first of them. It is optional if its index lies between the two. Any other block is an error.
func (q *question) check(g *generate.Generator, answer []hashedBlock, sure, begun uint64) error {
	answer = q.spare.without(answer, begun)
	later := q.between(g, begun)
	var got check.Digest
	seen := make([]int, len(later))
	at := make(map[string]int, len(later))
	for k, block := range later {
		at[block.id] = k
	}
	right := true
	for _, block := range answer {
		k, isLater := at[block.id]
		if !isLater {
			got.Add(block.hash)
			continue
		}
		seen[k]++
		right = right && block.hash == later[k].hash
	}
	for k, block := range later {
		right = right && seen[k] <= 1 && (seen[k] == 1 || block.index >= sure)
	}
	if right && got == q.base {
		return nil
	}
	return explain(g, &q.query, answer, sure, begun)
}

// between returns the blocks that match the query and were not yet stored at the start of the run, up to but excluding the given index.
func (q *question) between(g *generate.Generator, begun uint64) []laterBlock {
	q.mu.Lock()
	defer q.mu.Unlock()
	if begun > q.known {
		h := check.NewHasher()
		for i, block := range g.Matching(&q.query, q.known, begun) {
			q.later = append(q.later, laterBlock{i, block.GetId(), h.Block(block)})
		}
		q.known = begun
	}
	end := sort.Search(len(q.later), func(k int) bool { return q.later[k].index >= begun })
	return q.later[:end:end]
}

const namedMax = 3

// explain returns an error that describes why an incorrect response is wrong.
func explain(g *generate.Generator, q *check.Query, answer []hashedBlock, sure, begun uint64) error {
	h := check.NewHasher()
	got := map[string][]uint64{}
	for _, block := range answer {
		got[block.id] = append(got[block.id], block.hash)
	}
	lost, other, extra := named{what: "lost"}, named{what: "different"}, named{what: "unexpected"}
	for i, block := range g.Matching(q, 0, begun) {
		id := block.GetId()
		hashes := got[id]
		delete(got, id)
		switch {
		case len(hashes) == 0 && i < sure:
			lost.add(id)
		case len(hashes) > 1:
			extra.add(id)
		case len(hashes) == 1 && hashes[0] != h.Block(block):
			other.add(id)
		}
	}
	for id := range got {
		extra.add(id)
	}
	return fmt.Errorf("query for blocks %s of tenants %v from %d to %d: wrong response with %d blocks: %s%s%s",
		q.Selector(), q.Tenants, q.From, q.To, len(answer), lost, other, extra)
}

// named counts the blocks that have one kind of problem, and keeps a few of their IDs as examples.
type named struct {
	what  string
	count int
	some  []string
}

func (n *named) add(id string) {
	n.count++
	if len(n.some) < namedMax {
		n.some = append(n.some, id)
	}
}

func (n named) String() string {
	if n.count == 0 {
		return ""
	}
	return fmt.Sprintf(" %d %s, such as %v;", n.count, n.what, n.some)
}
