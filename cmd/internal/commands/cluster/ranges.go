package cluster

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func rangesCommand() cli.Command {
	return cli.Command{
		Name: "ranges", Summary: "list the ranges of the hash spaces, and the groups that own them",
		Advises: true,
		Detail: `Bounds are positions in the hash space, in hexadecimal. LO is inclusive, HI is exclusive, and
"end" is the end of the keyspace. OPERATION is the unfinished operation on the range, if any.
`,
		Setup: func(set *flag.FlagSet) cli.Action {
			tenant := set.String("tenant", "", "`TENANT` list only the ranges for this tenant's compacted blocks")
			view := func(state clusterstate.State) rangesView { return newRangesView(state, *tenant) }
			return showState(view, writeRanges, client.FormatCSV)(set)
		},
	}
}

type rangesView struct {
	Ranges []ownedRangeView `json:"ranges"`
}

type ownedRangeView struct {
	rangeView
	GroupID uint64 `json:"group_id"`
	// OperationID is the unfinished operation on the range, or 0.
	OperationID uint64 `json:"operation_id"`
}

func newRangesView(state clusterstate.State, tenant string) rangesView {
	view := rangesView{Ranges: []ownedRangeView{}}
	for _, r := range state.GetMap().GetRanges() {
		if tenant == "" || r.Overlaps(clusterv1.TenantRef(tenant)) {
			view.Ranges = append(view.Ranges, ownedRangeView{newRangeView(r), r.GetGroupId(), r.GetOperationId()})
		}
	}
	return view
}

func writeRanges(w io.Writer, view rangesView, state clusterstate.State) error {
	table := output.NewGrid("RANGE", "KEYSPACE", "LO", "HI", "SHARE", "GROUP", "EPOCH", "OPERATION")
	for _, r := range view.Ranges {
		operation := ""
		if r.OperationID != 0 {
			operation = fmt.Sprint(r.OperationID)
		}
		table.Row(r.ID, r.Keyspace, r.Lo, endText(r.Hi), share(state.Range(r.ID)), r.GroupID, r.Epoch, operation)
	}
	return output.WriteAll(w, clusterLine(state), table.Write)
}

func endText(hi string) string {
	if hi == "0000000000000000" {
		return "end"
	}
	return hi
}

// share returns the percentage of its keyspace that a range covers.
func share(r *clusterv1.Range) string {
	points := float64(r.GetHi() - 1 - r.GetLo()) // Hi is 0 at the end of the keyspace, so Hi-1 wraps to the last point
	return fmt.Sprintf("%.1f%%", 100*points/(1<<64))
}

func rangesSplitCommand() cli.Command {
	return cli.Command{
		Name: "ranges split", Args: "RANGE", Summary: "split a range in two",
		Advises: true,
		Detail: `Both parts stay in the same group. By default the range is split in the middle. -at gives the
leading digits of the split point: 8 means 8000000000000000. With -tenant the second part starts
at that tenant's data, or at one of its data shards. For a range of streams, -tenant :SHARD (no
name) starts the second part at that shard's segments. The second part also has all data that
follows the tenant in the hash space, unless you split that part again.

` + change.Help,
		Setup: setUpRangesSplit,
	}
}

func setUpRangesSplit(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	at := set.String("at", "", "`HEX` position in the hash space at which the second range starts")
	tenant := set.String("tenant", "", "`TENANT[:SHARD]` tenant, or data shard of a tenant, at which the second range starts")
	return withID("range", "skerry ranges", func(ctx context.Context, std cli.Streams, id uint64) error {
		if *at != "" && *tenant != "" {
			return flags.Usagef("give -at or -tenant, not both")
		}
		point, err := parsePoint(*at)
		if err != nil {
			return err
		}
		keyspace, tenantPoint, err := parseTenantPoint(*tenant)
		if err != nil {
			return err
		}
		point = cmp.Or(point, tenantPoint)
		return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
			state, unknown := ask.Cluster() // Only -tenant needs the state. The router waits for a leader itself.
			if last := lastOfKind(state, id, clusterv1.Operation_KIND_SPLIT); splitAt(last, point) {
				return planRepeat(last), nil
			}
			if *tenant != "" {
				if err := cmp.Or(unknown, holdsPoint(state, id, keyspace, tenantPoint, *tenant)); err != nil {
					return nil, err
				}
			}
			if r := state.Range(id); r != nil && r.GetLo() == point && (point != 0 || *tenant != "") {
				return &change.Plan{Nothing: fmt.Sprintf("range %d begins there already", id)}, nil
			}
			return &change.Plan{
				Action: func(request *nodev1.OperateRequest) {
					request.Action = &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: id, At: point}}
				},
				Left: operationLeft, Watch: "skerry operations",
			}, nil
		})
	})
}

// lastOfKind returns the split or merge that was asked for a range, if it is running, or if its result still exists.
// Otherwise it returns nil.
func lastOfKind(state clusterstate.State, id uint64, kind clusterv1.Operation_Kind) *clusterv1.Operation {
	last := state.LastOf(id)
	if last.GetKind() != kind || last.GetBefore()[0].GetRangeId() != id {
		return nil
	}
	if last.Ended() && !slices.ContainsFunc(last.GetAfter(), func(r *clusterv1.Range) bool { return state.Range(r.GetRangeId()) != nil }) {
		return nil
	}
	return last
}

// splitAt reports whether an operation has split its range at a point. The point 0 stands for the middle.
func splitAt(o *clusterv1.Operation, point uint64) bool {
	if len(o.GetAfter()) != 2 {
		return false
	}
	r := o.GetBefore()[0]
	half := cmp.Or((r.GetHi()-r.GetLo())/2, 1<<63) // The width of a whole keyspace overflows to 0.
	return o.GetAfter()[1].GetLo() == cmp.Or(point, r.GetLo()+half)
}

// planRepeat plans a split or merge that an operation has already begun or completed.
func planRepeat(o *clusterv1.Operation) *change.Plan {
	id := o.GetOperationId()
	if o.Ended() {
		return &change.Plan{Nothing: fmt.Sprintf("operation %d has done this already", id)}
	}
	begun := &nodev1.OperateResponse{OperationId: id, Steps: []string{fmt.Sprintf("operation %d is already doing this", id)}}
	return &change.Plan{Begun: begun, Left: operationLeft, Watch: "skerry operations"}
}

// parsePoint parses the leading hexadecimal digits of a point, which is a 64-bit position in the hash space. It returns 0 for an empty string.
func parsePoint(digits string) (uint64, error) {
	if digits == "" {
		return 0, nil
	}
	hex := strings.TrimPrefix(digits, "0x")
	point, err := strconv.ParseUint(hex+strings.Repeat("0", max(0, 16-len(hex))), 16, 64)
	if err != nil || len(hex) > 16 || point == 0 {
		return 0, flags.Usagef("-at is %q: want 1 to 16 hexadecimal digits, not all 0", digits)
	}
	return point, nil
}

// parseTenantPoint returns the keyspace, and the position in it, at which the data of TENANT[:SHARD] starts.
func parseTenantPoint(text string) (clusterv1.Keyspace, uint64, error) {
	if text == "" {
		return 0, 0, nil
	}
	tenant, number, found := strings.CutLast(text, ":")
	if !found {
		lo, _ := clusterv1.TenantSpan(text)
		return clusterv1.Keyspace_KEYSPACE_TENANT, lo, nil
	}
	shard, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return 0, 0, flags.Usagef("-tenant is %q: want NAME or NAME:SHARD, where SHARD is a 32-bit number", text)
	}
	keyspace, point := clusterv1.BlockPoint(tenant, uint32(shard))
	return keyspace, point, nil
}

// holdsPoint returns an error unless the point is in the range.
func holdsPoint(state clusterstate.State, id uint64, keyspace clusterv1.Keyspace, point uint64, what string) error {
	r := state.Range(id)
	if r == nil {
		return fmt.Errorf("there is no range %d: see: skerry ranges", id)
	}
	if r.GetKeyspace() == keyspace && r.Contains(point) {
		return nil
	}
	for _, other := range state.GetMap().GetRanges() {
		if other.GetKeyspace() == keyspace && other.Contains(point) {
			return fmt.Errorf("%q is at hash position %016x, in range %d: split that range instead", what, point, other.GetRangeId())
		}
	}
	return fmt.Errorf("%q is at hash position %016x, not in range %d: see: skerry ranges", what, point, id)
}

func rangesMergeCommand() cli.Command {
	return cli.Command{
		Name: "ranges merge", Args: "RANGE", Summary: "merge a range with the next one",
		Advises: true,
		Detail:  "Both ranges must be owned by the same group.\n\n" + change.Help,
		Setup:   setUpRangesMerge,
	}
}

func setUpRangesMerge(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	return withID("range", "skerry ranges", func(ctx context.Context, std cli.Streams, id uint64) error {
		return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
			state, _ := ask.Cluster() // The state only reveals a repeat. The router waits for a leader itself.
			if last := lastOfKind(state, id, clusterv1.Operation_KIND_MERGE); last != nil {
				return planRepeat(last), nil
			}
			return &change.Plan{
				Action: func(request *nodev1.OperateRequest) {
					request.Action = &nodev1.OperateRequest_Merge{Merge: &nodev1.MergeAction{RangeId: id}}
				},
				Left: operationLeft, Watch: "skerry operations",
			}, nil
		})
	})
}
