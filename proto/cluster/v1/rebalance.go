package clusterv1

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// These are the limits of a rebalance and its settings.
const (
	MaxPlannedMoves   = 256
	MaxMovesAtOnce    = 16
	MinRebalanceRate  = 64 << 10 // bytes per second
	MinRebalanceAfter = time.Second
	MaxRebalanceAfter = 24 * time.Hour
)

// Open reports whether a rebalance is running or paused.
func (r *Rebalance) Open() bool {
	return r.GetState() == Rebalance_STATE_RUNNING || r.GetState() == Rebalance_STATE_PAUSED
}

const rebalanceMark = "rebal"

// RebalanceRequestID returns the request id for an operation that a rebalance starts. The request id is unique because it includes the
// id of the range that the operation replaces. For an operation that creates a group, pass the group id as the range id.
func RebalanceRequestID(rebalance uint32, rangeID uint64) []byte {
	return append(binary.BigEndian.AppendUint32([]byte(rebalanceMark), rebalance), binary.BigEndian.AppendUint64(nil, rangeID)[1:]...)
}

// Rebalance returns the id of the rebalance that started the operation, or 0 if none did.
func (o *Operation) Rebalance() uint32 {
	if rest, marked := bytes.CutPrefix(o.GetRequestId(), []byte(rebalanceMark)); marked && len(rest) > 4 {
		return binary.BigEndian.Uint32(rest)
	}
	return 0
}

// CreatedByRebalance reports whether a rebalance created the group. A later rebalance may remove such a group.
func (g *Group) CreatedByRebalance() bool {
	return bytes.HasPrefix(g.GetRequestId(), []byte(rebalanceMark))
}

// Span returns the span of the hash space that the move transfers.
func (m *PlannedMove) Span() *RangeRef {
	return &RangeRef{Keyspace: m.GetKeyspace(), Lo: m.GetLo(), Hi: m.GetHi()}
}

// Word returns the mode's name as it is written in settings, such as "auto".
func (m RebalanceMode) Word() string {
	return strings.ToLower(strings.TrimPrefix(m.String(), "REBALANCE_MODE_"))
}

// RebalanceAfterOrDefault returns how long an imbalance must last before it triggers a rebalance.
func (s *Settings) RebalanceAfterOrDefault() time.Duration {
	return min(max(cmp.Or(time.Duration(s.GetRebalanceAfter()), 5*time.Minute), MinRebalanceAfter), MaxRebalanceAfter)
}

// LoadWindow returns the time over which load is averaged.
func (s *Settings) LoadWindow() time.Duration { return s.RebalanceAfterOrDefault() / 5 }

// RebalanceRateOrDefault returns the limit, in bytes per second, on the total copy rate of a rebalance's moves.
func (s *Settings) RebalanceRateOrDefault() uint64 { return cmp.Or(s.GetRebalanceRate(), 16<<20) }

// RebalanceMovesOrDefault returns how many ranges a rebalance moves at a time.
func (s *Settings) RebalanceMovesOrDefault() uint32 { return cmp.Or(s.GetRebalanceMoves(), 2) }

// GroupAddsOrDefault returns how many AddBlock calls per second one group is assumed to handle. The default applies only
// while no node reports its CPU.
func (s *Settings) GroupAddsOrDefault() uint32 { return cmp.Or(s.GetGroupAdds(), 2000) }

// CheckRebalancing validates the rebalancing settings for a cluster with the given data format.
func (s *Settings) CheckRebalancing(format uint32) error {
	after := time.Duration(s.GetRebalanceAfter())
	switch {
	case s.GetRebalance() == 0 && after == 0 && s.GetRebalanceRate() == 0 && s.GetRebalanceMoves() == 0 && s.GetGroupAdds() == 0:
		return nil
	case RebalanceMode_name[int32(s.GetRebalance())] == "":
		return fmt.Errorf("rebalance is %d: want auto, advise or off", s.GetRebalance())
	case after != 0 && after != s.RebalanceAfterOrDefault():
		return fmt.Errorf("rebalance-after is %s: want %s to %s", after, MinRebalanceAfter, MaxRebalanceAfter)
	case s.RebalanceRateOrDefault() < MinRebalanceRate:
		return fmt.Errorf("the rebalance rate is %d bytes per second: want %d or more", s.GetRebalanceRate(), MinRebalanceRate)
	case s.GetRebalanceMoves() > MaxMovesAtOnce:
		return fmt.Errorf("the rebalance is set to %d moves at a time: want 1 to %d", s.GetRebalanceMoves(), MaxMovesAtOnce)
	}
	return CanRebalance(format)
}

// CanRebalance returns an error if the data format does not support rebalancing.
func CanRebalance(format uint32) error {
	return NeedsFormat("rebalancing", FeatureRebalancing.Format(), format)
}
