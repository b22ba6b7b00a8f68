package clusterv1

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// Bounds of rebalancing.
const (
	MaxPlannedMoves   = 256
	MaxMovesAtOnce    = 16
	MinRebalanceRate  = 64 << 10 // bytes a second
	MinRebalanceAfter = time.Second
	MaxRebalanceAfter = 24 * time.Hour
)

// Open tells whether there is a rebalance, and it has not ended.
func (r *Rebalance) Open() bool {
	return r.GetState() == Rebalance_STATE_RUNNING || r.GetState() == Rebalance_STATE_PAUSED
}

const rebalanceMark = "rebal"

// RebalanceRequestID is the request id of an operation that a rebalance begins. It names the range, too, which the
// operation uses up. For a group that a rebalance creates, it names the group in place of the range.
func RebalanceRequestID(rebalance uint32, rangeID uint64) []byte {
	return append(binary.BigEndian.AppendUint32([]byte(rebalanceMark), rebalance), binary.BigEndian.AppendUint64(nil, rangeID)[1:]...)
}

// Rebalance returns the one that began the operation; 0 for none.
func (o *Operation) Rebalance() uint32 {
	if rest, marked := bytes.CutPrefix(o.GetRequestId(), []byte(rebalanceMark)); marked && len(rest) > 4 {
		return binary.BigEndian.Uint32(rest)
	}
	return 0
}

// CreatedByRebalance reports whether a rebalance created the group, so that another one may remove it.
func (g *Group) CreatedByRebalance() bool {
	return bytes.HasPrefix(g.GetRequestId(), []byte(rebalanceMark))
}

// Span returns the points that move.
func (m *PlannedMove) Span() *RangeRef {
	return &RangeRef{Keyspace: m.GetKeyspace(), Lo: m.GetLo(), Hi: m.GetHi()}
}

// Word is the mode as operators write it.
func (m RebalanceMode) Word() string {
	return strings.ToLower(strings.TrimPrefix(m.String(), "REBALANCE_MODE_"))
}

// RebalanceAfterOrDefault returns how long an imbalance must last to count.
func (s *Settings) RebalanceAfterOrDefault() time.Duration {
	return min(max(cmp.Or(time.Duration(s.GetRebalanceAfter()), 5*time.Minute), MinRebalanceAfter), MaxRebalanceAfter)
}

// LoadWindow returns the time over which load is averaged.
func (s *Settings) LoadWindow() time.Duration { return s.RebalanceAfterOrDefault() / 5 }

// RebalanceRateOrDefault returns the bytes that all moves of a rebalance copy in a second, at most.
func (s *Settings) RebalanceRateOrDefault() uint64 { return cmp.Or(s.GetRebalanceRate(), 16<<20) }

// RebalanceMovesOrDefault returns how many ranges a rebalance moves at a time.
func (s *Settings) RebalanceMovesOrDefault() uint32 { return cmp.Or(s.GetRebalanceMoves(), 2) }

// GroupAddsOrDefault returns how many segments a group can take in a second.
func (s *Settings) GroupAddsOrDefault() uint32 { return cmp.Or(s.GetGroupAdds(), 2000) }

// CheckRebalancing says what is wrong with the settings of rebalancing, in a cluster of a data format.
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
		return fmt.Errorf("the rate is %d bytes a second: want %d or more", s.GetRebalanceRate(), MinRebalanceRate)
	case s.GetRebalanceMoves() > MaxMovesAtOnce:
		return fmt.Errorf("%d moves at a time: want 1 to %d", s.GetRebalanceMoves(), MaxMovesAtOnce)
	}
	return CanRebalance(format)
}

// CanRebalance says why a cluster of a data format cannot rebalance; nil if it can.
func CanRebalance(format uint32) error {
	return NeedsFormat("rebalancing", FeatureRebalancing.Format(), format)
}
