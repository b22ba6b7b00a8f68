package statuspage

import (
	"fmt"
	"math"
	"slices"
	"strings"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// heat classifies a group's load against the mean of all groups. The style sheet has a colour for each class.
type heat int

const (
	heatCool heat = iota
	heatEven
	heatWarm
	heatHot
)

const (
	// The heat classes start at these multiples of the mean load.
	even, warm, hot = 0.5, 1.5, 2.5
	// lightLoad is measured in CPUs. A group with a lower load is never shown as warm, because nobody needs to act on it.
	lightLoad = 0.05
	// ribbonBins is the number of bars that show where in a hash space the load is.
	ribbonBins = 128
	// labelledWidth is the minimum width, in percent, at which a piece is labelled with its group's id.
	labelledWidth = 6
)

// ribbon is the drawing of a hash space as a horizontal bar. Positions and widths are percentages.
type ribbon struct {
	Name   string
	Ranges int
	Pieces []piece
	// Bars is an SVG path that is ribbonBins units wide and 100 units high.
	Bars string
}

// piece is a part of a ribbon: a run of neighbouring ranges that belong to the same group.
type piece struct {
	Group    *groupView
	X, Width float64
	Ranges   int
	Moving   bool
}

func (p piece) Middle() float64 { return p.X + p.Width/2 }
func (p piece) Labelled() bool  { return p.Width >= labelledWidth }

// fraction converts a 64-bit hash to its position in the hash space, from 0 to 1.
func fraction(point uint64) float64 { return float64(point) / math.Exp2(64) }

// drawRibbons returns one ribbon for the hash space of streams and one for that of tenants. It also sets the load of the groups.
func drawRibbons(source *clusterv1.RangeMap, nodes []*adminv1.NodeActivity, groups []*groupView) []ribbon {
	m, err := clusterv1.NewMap(source)
	if err != nil {
		return nil // This cannot happen, because the router validates a map before it uses the map.
	}
	byID := map[uint64]*groupView{}
	for _, group := range groups {
		byID[group.ID] = group
	}
	bins := map[clusterv1.Keyspace]*[ribbonBins]float64{clusterv1.Keyspace_KEYSPACE_TENANT: {}, clusterv1.Keyspace_KEYSPACE_STREAM: {}}
	for _, node := range nodes {
		for _, s := range node.GetActivity().GetLoad() {
			if bins[s.GetKeyspace()] != nil && s.GetFirst() <= s.GetLast() {
				spread(s, m, byID, bins[s.GetKeyspace()])
			}
		}
	}
	classify(groups)
	var ribbons []ribbon
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
		r := ribbon{Name: "Tenants", Ranges: len(m.Ranges(keyspace)), Bars: bars(bins[keyspace])}
		if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
			r.Name = "Streams of segments"
		}
		for _, one := range m.Ranges(keyspace) {
			group, moving := byID[one.GetGroupId()], one.GetOperationId() != 0
			if group == nil {
				continue
			}
			if n := len(r.Pieces); n == 0 || r.Pieces[n-1].Group != group || r.Pieces[n-1].Moving != moving {
				r.Pieces = append(r.Pieces, piece{Group: group, X: 100 * fraction(one.GetLo()), Moving: moving})
			}
			last := &r.Pieces[len(r.Pieces)-1]
			last.Width, last.Ranges = 100*fraction(one.GetHi()-1)-last.X, last.Ranges+1
		}
		ribbons = append(ribbons, r)
	}
	return ribbons
}

// spread divides the load of a sample, which covers an interval of hashes, among the groups and histogram bins that overlap that interval.
func spread(s *nodev1.LoadSample, m *clusterv1.Map, groups map[uint64]*groupView, bins *[ribbonBins]float64) {
	load, points := s.GetLoad().Processors(), float64(s.GetLast()-s.GetFirst())+1
	for _, part := range m.Cover(s.GetKeyspace(), s.GetFirst(), s.GetLast()+1) {
		if group := groups[part.GroupID]; group != nil {
			group.Load += load * (float64(part.Ref.GetHi()-1-part.Ref.GetLo()) + 1) / points
		}
	}
	const binWidth = math.MaxUint64/ribbonBins + 1
	first, last := s.GetFirst()/binWidth, s.GetLast()/binWidth
	for bin := first; bin <= last; bin++ {
		bins[bin] += load / float64(last-first+1)
	}
}

func classify(groups []*groupView) {
	total := 0.0
	for _, group := range groups {
		total += group.Load
	}
	if total == 0 {
		return
	}
	for _, group := range groups {
		group.Share = group.Load / total
		times := group.Share * float64(len(groups))
		switch {
		case times < even:
			group.Heat = heatCool
		case times < warm || group.Load < lightLoad:
			group.Heat = heatEven
		case times < hot:
			group.Heat = heatWarm
		default:
			group.Heat = heatHot
		}
	}
}

func bars(bins *[ribbonBins]float64) string {
	var path strings.Builder
	highest := slices.Max(bins[:])
	for i, load := range bins {
		if load > 0 {
			fmt.Fprintf(&path, "M%d.1 100v-%.0fh.8V100Z", i, max(100*load/highest, 3))
		}
	}
	return path.String()
}
