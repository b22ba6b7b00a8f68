package statuspage

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/internal/shell"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/router"
)

const (
	// maxResponseBytes bounds the response that a page decodes.
	maxResponseBytes = 8 << 20
	// The timeline draws at most maxDrawn blocks, and the table lists at most maxListed. Both show the newest blocks.
	maxDrawn, maxListed = 1000, 100
	// A block's page shows at most maxDatasets datasets, and at most maxLabelSets label sets for each.
	maxDatasets, maxLabelSets = 200, 10
	// To keep the blocks of one compaction level from hiding each other, the timeline spreads them over up to lanesPerLevel rows.
	lanesPerLevel, laneHeight = 8, 12
	// minMarkWidth is a percentage of the timeline. It keeps short blocks visible.
	minMarkWidth = 0.4
)

type queryView struct {
	Tenant, Selector, From, To string
	// Ran is set if the query has succeeded.
	Ran          bool
	Start, End   time.Time
	Found, Drawn int
	// Unmatched says why the query has found nothing.
	Unmatched     []string
	Levels        []timelineLevel
	Listed        []blockRow
	Explanation   *adminv1.QueryExplanation
	SameByCommand string
}

type timelineLevel struct {
	Level          uint32
	Blocks, Height int
	Marks          []mark
}

// mark is a block on the timeline. X and Width are percentages.
type mark struct {
	blockRow
	X, Width float64
	Y        int
}

type blockRow struct{ *metastorev1.BlockMeta }

// Link leads to the block's own page.
func (b blockRow) Link() string {
	return "block?" + url.Values{"id": {b.GetId()}, "tenant": {b.TenantName()}, "shard": {fmt.Sprint(b.GetShard())}}.Encode()
}

func (p *Pages) query(ctx context.Context, f *frame) queryView {
	param := func(name, otherwise string) string { return cmp.Or(strings.TrimSpace(f.Param(name)), otherwise) }
	v := queryView{
		Tenant: param("tenant", ""), Selector: param("selector", "{}"),
		From: param("from", "-1h"), To: param("to", "now"),
	}
	if !f.params.Has("tenant") || !f.checkTenant(v.Tenant) {
		return v
	}
	var err error
	if v.Start, err = timearg.Parse(v.From, f.Now); err != nil {
		f.badRequest("From: %v", err)
	}
	if v.End, err = timearg.Parse(v.To, f.Now); err != nil {
		f.badRequest("To: %v", err)
	}
	if len(f.Errors) == 0 && !v.Start.Before(v.End) {
		f.badRequest("The From time must be before the To time.")
	}
	if len(f.Errors) > 0 {
		return v
	}
	v.SameByCommand = f.complete(shell.Command("query ? -tenant ? -from ? -to ? -explain", v.Selector, v.Tenant, v.From, v.To))
	var trailer metadata.MD
	request := &metastorev1.QueryMetadataRequest{
		TenantId: []string{v.Tenant}, StartTime: v.Start.UnixMilli(), EndTime: v.End.UnixMilli(), Query: strings.ToValidUTF8(v.Selector, "\uFFFD"),
	}
	// The cost comes first, so that the other call does not warm its caches.
	explanation, costErr := p.frontendCost(ctx, request)
	response, err := p.queries.QueryMetadata(ctx, request,
		grpc.Trailer(&trailer), grpc.MaxCallRecvMsgSize(maxResponseBytes))
	if status.Code(err) != codes.InvalidArgument {
		v.Explanation = explanation
	}
	switch status.Code(err) {
	case codes.OK:
		v.Ran = true
		f.failed("The cost of the query is not known", costErr)
		if warning := partial.Warning(trailer); warning != "" {
			f.Errors = append(f.Errors, diagnosis.Sentence(warning))
		}
		v.draw(response.GetBlocks())
		v.Unmatched = tenantinfo.Unmatched(ctx, p.options.Conn, request, v.Found > 0)
	case codes.InvalidArgument:
		f.badRequest("%s", monitor.ErrorText(err))
	case codes.ResourceExhausted:
		f.badRequest("The result has more than %d MiB, which is too much for this page. Narrow the query, or use the command below.", maxResponseBytes>>20)
	default:
		f.failed("The query failed", err)
	}
	return v
}

// frontendCost returns the cost of the request that Pyroscope sends for a query, even if that request fails.
func (p *Pages) frontendCost(
	ctx context.Context, q *metastorev1.QueryMetadataRequest,
) (*adminv1.QueryExplanation, error) {
	var trailer metadata.MD
	request := selector.FrontendRequest(q.TenantId, q.StartTime, q.EndTime, selector.Service(q.Query))
	ctx = metadata.AppendToOutgoingContext(ctx, router.ExplainHeader, "1")
	_, err := p.queries.QueryMetadata(ctx, request, grpc.Trailer(&trailer), grpc.MaxCallRecvMsgSize(maxResponseBytes))
	encoded := trailer.Get(router.ExplainTrailer)
	if len(encoded) == 0 {
		return nil, err
	}
	explanation := &adminv1.QueryExplanation{}
	return explanation, explanation.UnmarshalVT([]byte(encoded[0]))
}

func (v *queryView) draw(blocks []*metastorev1.BlockMeta) {
	slices.SortFunc(blocks, func(a, b *metastorev1.BlockMeta) int {
		return cmp.Or(cmp.Compare(b.GetMaxTime(), a.GetMaxTime()), cmp.Compare(b.GetId(), a.GetId()))
	})
	v.Found, v.Drawn = len(blocks), min(len(blocks), maxDrawn)
	for _, block := range blocks[:min(len(blocks), maxListed)] {
		v.Listed = append(v.Listed, blockRow{block})
	}
	drawn := slices.Clone(blocks[:v.Drawn])
	slices.SortFunc(drawn, func(a, b *metastorev1.BlockMeta) int {
		return cmp.Or(cmp.Compare(a.GetCompactionLevel(), b.GetCompactionLevel()), cmp.Compare(a.GetMinTime(), b.GetMinTime()))
	})
	start, end := float64(v.Start.UnixMilli()), float64(v.End.UnixMilli())
	position := func(at int64) float64 { return 100 * min(max((float64(at)-start)/max(end-start, 1), 0), 1) }
	var laneEnds []float64
	for _, block := range drawn {
		if len(v.Levels) == 0 || v.Levels[len(v.Levels)-1].Level != block.GetCompactionLevel() {
			v.Levels, laneEnds = append(v.Levels, timelineLevel{Level: block.GetCompactionLevel()}), nil
		}
		m := mark{blockRow: blockRow{block}, X: min(position(block.GetMinTime()), 100-minMarkWidth)}
		m.Width = max(position(block.GetMaxTime())-m.X, minMarkWidth)
		lane := slices.IndexFunc(laneEnds, func(end float64) bool { return end <= m.X })
		switch {
		case lane >= 0:
		case len(laneEnds) < lanesPerLevel:
			lane, laneEnds = len(laneEnds), append(laneEnds, 0)
		default:
			lane = slices.Index(laneEnds, slices.Min(laneEnds))
		}
		laneEnds[lane], m.Y = m.X+m.Width, lane*laneHeight
		level := &v.Levels[len(v.Levels)-1]
		level.Blocks, level.Height, level.Marks = level.Blocks+1, len(laneEnds)*laneHeight, append(level.Marks, m)
	}
}

type blockView struct {
	*metastorev1.BlockMeta
	Shown []datasetView
}

type datasetView struct {
	*metastorev1.Dataset
	Owner, Service string
	LabelSets      []string
	MoreLabelSets  int
}

func (p *Pages) block(ctx context.Context, f *frame) *blockView {
	shard, err := strconv.ParseUint(f.Param("shard"), 10, 32)
	_, badID := metastorev1.ParseID(f.Param("id"))
	if err != nil || badID != nil {
		f.badRequest("Specify a block by its id, shard and tenant, or follow a link from the Query page.")
		return nil
	}
	response, err := p.index.GetBlockMetadata(ctx, &metastorev1.GetBlockMetadataRequest{
		Blocks: &metastorev1.BlockList{Tenant: strings.ToValidUTF8(f.Param("tenant"), "\uFFFD"), Shard: uint32(shard), Blocks: []string{f.Param("id")}},
	}, grpc.MaxCallRecvMsgSize(maxResponseBytes))
	if f.failed("The block cannot be read", err) {
		return nil
	}
	if len(response.GetBlocks()) == 0 {
		f.Errors, f.status = append(f.Errors, "The index has no such block. It may have been compacted since: run the query again."), http.StatusNotFound
		return nil
	}
	v := &blockView{BlockMeta: response.GetBlocks()[0]}
	for _, dataset := range v.Datasets[:min(len(v.Datasets), maxDatasets)] {
		d := datasetView{Dataset: dataset, Owner: v.StringAt(dataset.GetTenant()), Service: v.StringAt(dataset.GetName())}
		// Each label set is a count of name-value pairs, followed by the string table indexes of those names and values. The slicing
		// needs no length check, because the index rejects blocks with a truncated label set.
		for rest := dataset.GetLabels(); len(rest) > 0; rest = rest[1+2*rest[0]:] {
			if len(d.LabelSets) == maxLabelSets {
				d.MoreLabelSets++
				continue
			}
			var pairs []string
			for pair := range slices.Chunk(rest[1:1+2*rest[0]], 2) {
				pairs = append(pairs, fmt.Sprintf("%.500s=%.500q", text(v.StringAt(pair[0])), v.StringAt(pair[1])))
			}
			d.LabelSets = append(d.LabelSets, fmt.Sprintf("{%.2000s}", strings.Join(pairs, ", ")))
		}
		v.Shown = append(v.Shown, d)
	}
	return v
}
