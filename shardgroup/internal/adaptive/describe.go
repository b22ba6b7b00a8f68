package adaptive

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/adaptive"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// published is the immutable result of one update.
type published struct {
	created   planner.Time
	stats     adaptive.Built
	rules     *adaptiveplacement.PlacementRules
	rates     int
	dropped   uint64
	unit      uint64
	overrides map[string]adaptive.Override
	choices   map[string]*choice

	once   sync.Once
	rows   []row
	ranked sync.Once
	// exported holds the datasets that have series in the metrics, heaviest first.
	exported []row
}

// row is one dataset that has a placement rule. stats is the dataset's index in the statistics, or -1 if it is not listed there.
type row struct {
	tenant, name string
	rule         *adaptiveplacement.DatasetPlacement
	stats        int
	usage        float64
}

func (r row) compare(tenant, name string) int {
	return cmp.Or(strings.Compare(r.tenant, tenant), strings.Compare(r.name, name))
}

// sorted returns all datasets, sorted by tenant and name.
func (p *published) sorted() []row {
	p.once.Do(func() {
		for _, rule := range p.rules.GetDatasets() {
			p.rows = append(p.rows, row{p.rules.GetTenants()[rule.GetTenant()].GetTenantId(), rule.GetName(), rule, -1, 0})
		}
		slices.SortFunc(p.rows, func(a, b row) int { return a.compare(b.tenant, b.name) })
		for i, d := range p.stats.GetDatasets() {
			if at, found := p.find(p.stats.GetTenants()[d.GetTenant()].GetTenantId(), d.GetName()); found {
				p.rows[at].stats = i
				for _, usage := range d.GetUsage() {
					p.rows[at].usage += float64(usage)
				}
			}
		}
	})
	return p.rows
}

// heaviest returns the datasets with the highest usage, at most maxSeries.
func (p *published) heaviest() []row {
	p.ranked.Do(func() {
		rows := slices.Clone(p.sorted())
		slices.SortFunc(rows, func(a, b row) int { return cmp.Or(cmp.Compare(b.usage, a.usage), a.compare(b.tenant, b.name)) })
		p.exported = slices.Clone(rows[:min(len(rows), maxSeries)])
	})
	return p.exported
}

func (p *published) find(tenant, name string) (int, bool) {
	return slices.BinarySearchFunc(p.rows, name, func(r row, name string) int { return r.compare(tenant, name) })
}

// skewed counts the datasets whose load is so uneven across their shards that round-robin would suit them better. It uses the true
// standard deviation of the load.
func (p *published) skewed() int {
	n := 0
	for _, r := range p.sorted() {
		if r.stats < 0 {
			continue
		}
		unit := p.unit
		if own := p.overrides[r.tenant].UnitBytes; own != nil {
			unit = *own
		}
		if adaptive.Skewed(p.stats.Datasets[r.stats].GetUsage(), p.stats.Deviations[r.stats], r.rule.GetDatasetShardLimit(), unit) {
			n++
		}
	}
	return n
}

// These constants limit one page of Describe.
const (
	describeDefault = 100
	describeMax     = 1000
	describeBytes   = 4 << 20
)

// Describe returns one page of the result of the last update.
func (m *Manager) Describe(request *nodev1.DescribePlacementRequest) *nodev1.DescribePlacementResponse {
	m.mu.Lock()
	p, wrote, fault, idle := m.published, m.wrote, m.fault, m.idle
	m.mu.Unlock()
	response := &nodev1.DescribePlacementResponse{
		NodeId: m.node, Since: int64(m.since), WrittenAt: int64(wrote), Bucket: m.options.Bucket.String(),
	}
	switch {
	case fault != nil:
		response.Error = fault.Error()
	case !m.cluster.TakenOver():
		response.Error = "placement rules are not written, because no client has added a block to this cluster yet, or another cluster owns the bucket; " +
			"see skerry doctor"
	case idle:
		response.Error = "no blocks have been added lately: the placement rules are not updated, because another metastore may be writing them"
	}
	if p == nil {
		return response
	}
	response.CreatedAt, response.Rates, response.Dropped = int64(p.created), uint64(p.rates), p.dropped
	rows := p.sorted()
	if tenant := request.GetTenant(); tenant != "" {
		first, _ := p.find(tenant, "")
		rows = rows[first:]
		if end := slices.IndexFunc(rows, func(r row) bool { return r.tenant != tenant }); end >= 0 {
			rows = rows[:end]
		}
	}
	response.DatasetsTotal = uint64(len(rows))
	limit := int(min(cmp.Or(request.GetLimit(), describeDefault), describeMax))
	bytes := 0
	for _, r := range rows[p.pageStart(rows, request):] {
		if len(response.Datasets) >= limit || bytes >= describeBytes {
			response.More = true
			break
		}
		placed := p.placed(r)
		bytes += proto.Size(placed)
		response.Datasets = append(response.Datasets, placed)
	}
	return response
}

// pageStart returns the index of the first row of the requested page.
func (p *published) pageStart(rows []row, request *nodev1.DescribePlacementRequest) int {
	if request.GetAfterTenant() == "" && request.GetAfterDataset() == "" {
		return 0
	}
	at, found := slices.BinarySearchFunc(rows, request.GetAfterDataset(), func(r row, name string) int { return r.compare(request.GetAfterTenant(), name) })
	if found {
		at++
	}
	return at
}

func (p *published) placed(r row) *nodev1.PlacedDataset {
	placed := &nodev1.PlacedDataset{Tenant: r.tenant, Name: r.name, Rule: r.rule, TenantReason: p.choices[r.tenant].String()}
	if r.stats < 0 {
		return placed
	}
	d := p.stats.Datasets[r.stats]
	placed.StdDev, placed.Deviation = d.GetStdDev(), uint64(p.stats.Deviations[r.stats])
	for i, at := range d.GetShards() {
		shard := p.stats.Shards[at]
		placed.Shards = append(placed.Shards, &nodev1.PlacedShard{Id: shard.GetId(), Owner: shard.GetOwner(), Usage: d.GetUsage()[i]})
	}
	return placed
}
