package directory

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/storage/kv"
)

// Bounds of the directory: its map is sent to every router.
const (
	maxNodes = 1_000 // that are not REMOVED
	// REMOVED nodes stay known, so that none is let in again.
	maxNodeRecords = 10_000
	maxGroups      = 4_096
	maxRanges      = 10_000
	// Operations that ended and are still known.
	maxEnded = 256
	// Of a change, and of the texts in it, bytes.
	maxChange = 64 << 10
	maxText   = 1 << 10
)

// change is one DirectoryChange in progress. Its methods decide first,
// from records of their own, and change the directory in the step they return.
type change struct {
	*raftlogv1.DirectoryChange
	w         *Writer
	cluster   *clusterv1.Cluster
	requestID []byte
	// Log time, Unix nanoseconds.
	now int64
	// Filled in by the step, or with what a repeat finds.
	outcome *raftlogv1.DirectoryOutcome
}

// step is what a change comes to: a refusal (or ALREADY), or an action, which
// bumps the map's version. Neither stands for ALREADY.
type step struct {
	refusal *raftlogv1.Result
	apply   func() error
}

func refuse(format string, args ...any) (step, error) {
	return step{refusal: results.Conflict(format, args...)}, nil
}

func badChange(text string) (step, error) {
	return step{refusal: results.Invalid(errors.New(text))}, nil
}

// Change applies a command with a DirectoryChange at a log time. It returns the data format
// that is in use from then on; 0 if nothing was decided.
func Change(tx *kv.Tx, command *raftlogv1.Command, logTime int64) (*raftlogv1.Result, uint32, error) {
	if len(command.GetPayload()) > maxChange {
		return results.Invalid(errors.New("the change of the directory is too large")), 0, nil
	}
	c := &change{DirectoryChange: &raftlogv1.DirectoryChange{}, requestID: command.GetRequestId(), now: logTime, outcome: &raftlogv1.DirectoryOutcome{}}
	if err := c.UnmarshalVT(command.GetPayload()); err != nil {
		return results.Invalid(err), 0, nil
	}
	var err error
	if c.w, err = NewWriter(tx); err != nil {
		return nil, 0, err
	}
	if c.w == nil {
		return results.Conflict("there is no cluster yet: found one first"), 0, nil
	}
	if c.cluster, err = c.w.Cluster(); err != nil {
		return nil, 0, err
	}
	s, err := c.decide()
	if err != nil {
		return nil, 0, err
	}
	result, err := c.take(s)
	if err != nil {
		return nil, 0, err
	}
	c.outcome.MapVersion = c.cluster.GetMapVersion()
	result.Payload, err = c.outcome.MarshalVT()
	return result, c.cluster.FormatOrFirst(), err
}

// take carries a step out. A repeat is one whatever version it was decided on,
// since its own first application has changed the version.
func (c *change) take(s step) (*raftlogv1.Result, error) {
	if s.refusal.GetStatus() == raftlogv1.Result_STATUS_INVALID {
		return s.refusal, nil
	}
	if s.refusal == nil && s.apply == nil {
		return results.Already(), nil
	}
	if expected := c.GetExpectedMapVersion(); expected != 0 && expected != c.cluster.GetMapVersion() {
		return results.Conflict("decided on map version %d, now it is %d: read the map and decide again", expected, c.cluster.GetMapVersion()), nil
	}
	if s.refusal != nil {
		return s.refusal, nil
	}
	if err := s.apply(); err != nil {
		return nil, err
	}
	c.cluster.MapVersion++
	return results.OK(), c.w.PutCluster(c.cluster)
}

func (c *change) decide() (step, error) {
	if r := c.cluster.GetRestoration(); r.Open() && c.changesRanges() {
		return refuse("groups are being restored from backup %s: ranges stay as they are until that has ended, with skerry rebuild; see skerry doctor", r.GetBackupId())
	}
	switch change := c.GetChange().(type) {
	case *raftlogv1.DirectoryChange_RegisterNode:
		return c.registerNode(change.RegisterNode.GetNode())
	case *raftlogv1.DirectoryChange_AdmitNode:
		return c.of(clusterv1.FeatureAddressReuse, func() (step, error) { return c.admitNode(change.AdmitNode.GetNode(), change.AdmitNode.GetOver()) })
	case *raftlogv1.DirectoryChange_SetNodeState:
		return c.setNodeState(change.SetNodeState)
	case *raftlogv1.DirectoryChange_CreateGroup:
		return c.createGroup(change.CreateGroup)
	case *raftlogv1.DirectoryChange_ActivateGroup:
		return c.activateGroup(change.ActivateGroup)
	case *raftlogv1.DirectoryChange_AddReplica:
		return c.addReplica(change.AddReplica)
	case *raftlogv1.DirectoryChange_SetReplicaRole:
		return c.setReplicaRole(change.SetReplicaRole)
	case *raftlogv1.DirectoryChange_RemoveReplica:
		return c.removeReplica(change.RemoveReplica)
	case *raftlogv1.DirectoryChange_StartSplit:
		return c.startSplit(change.StartSplit)
	case *raftlogv1.DirectoryChange_StartMerge:
		return c.startMerge(change.StartMerge)
	case *raftlogv1.DirectoryChange_FinishOperation:
		return c.finishOperation(change.FinishOperation)
	case *raftlogv1.DirectoryChange_ChangeSettings:
		return c.changeSettings(change.ChangeSettings.GetSettings(), change.ChangeSettings.GetBefore())
	case *raftlogv1.DirectoryChange_ActivateFormat:
		return c.activateFormat(change.ActivateFormat.GetFormat(), change.ActivateFormat.GetTakenOver())
	case *raftlogv1.DirectoryChange_LeaveGroup:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.leaveGroup(change.LeaveGroup) })
	case *raftlogv1.DirectoryChange_RemoveGroup:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.removeGroup(change.RemoveGroup.GetGroupId()) })
	case *raftlogv1.DirectoryChange_TakeOver:
		return c.of(clusterv1.FeatureTakeOver, c.takeOver)
	case *raftlogv1.DirectoryChange_StartMove:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.startMove(change.StartMove) })
	case *raftlogv1.DirectoryChange_DecideMove:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.decideMove(change.DecideMove) })
	case *raftlogv1.DirectoryChange_EndMove:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.endMove(change.EndMove) })
	case *raftlogv1.DirectoryChange_PauseMove:
		return c.of(clusterv1.FeatureMoves, func() (step, error) { return c.pauseMove(change.PauseMove) })
	case *raftlogv1.DirectoryChange_BeginRebalance:
		return c.of(clusterv1.FeatureRebalancing, func() (step, error) { return c.beginRebalance(change.BeginRebalance) })
	case *raftlogv1.DirectoryChange_SteerRebalance:
		return c.of(clusterv1.FeatureRebalancing, func() (step, error) { return c.steerRebalance(change.SteerRebalance) })
	case *raftlogv1.DirectoryChange_RecordBackup:
		return c.of(clusterv1.FeatureBackups, func() (step, error) { return c.recordBackup(change.RecordBackup) })
	case *raftlogv1.DirectoryChange_RecoverGroups:
		return c.of(clusterv1.FeatureBackups, func() (step, error) { return c.recoverGroups(change.RecoverGroups) })
	case *raftlogv1.DirectoryChange_AdvanceRestoration:
		return c.of(clusterv1.FeatureBackups, func() (step, error) { return c.advanceRestoration(change.AdvanceRestoration) })
	case *raftlogv1.DirectoryChange_AskComparisons:
		return c.of(clusterv1.FeatureComparisons, func() (step, error) { return c.askComparisons(change.AskComparisons) })
	case *raftlogv1.DirectoryChange_RecordComparison:
		return c.of(clusterv1.FeatureComparisons, func() (step, error) { return c.recordComparison(change.RecordComparison) })
	}
	return badChange("no change of the directory that this release knows")
}

// of decides on a change that came with a data format, and refuses it before that is in use.
func (c *change) of(feature clusterv1.Feature, decide func() (step, error)) (step, error) {
	if !c.cluster.Supports(feature) {
		return refuse("the change needs data format %d, the cluster uses %d: once all nodes run this release, run skerry upgrade finalize",
			feature.Format(), c.cluster.FormatOrFirst())
	}
	return decide()
}

// repeatable demands the id by which a repeat of the command is known.
func (c *change) repeatable() bool { return len(c.requestID) == 16 }

const noRequestID = "the change needs a request id of 16 bytes, by which a repeat is known"

// why words who wanted the change.
func (c *change) why() string {
	actor, reason := text(c.GetActor()), text(c.GetReason())
	switch {
	case actor == "":
		return reason
	case reason == "":
		return actor
	}
	return actor + ": " + reason
}

// text makes a text for people fit to be kept.
func text(s string) string {
	if len(s) > maxText {
		s = s[:maxText]
	}
	return strings.ToValidUTF8(s, "")
}

func fits(texts ...string) bool {
	for _, s := range texts {
		if len(s) > maxText || !utf8.ValidString(s) {
			return false
		}
	}
	return true
}

// allocate hands out an id. A counter of 0 is one that the cluster's first
// release did not have.
func allocate(counter *uint64) uint64 {
	*counter = max(*counter, 1)
	id := *counter
	*counter++
	return id
}

// minRepairAfter keeps a restart from looking like a death.
const minRepairAfter = int64(10 * time.Second)

// changeSettings replaces the settings as a whole.
func (c *change) changeSettings(settings, before *clusterv1.Settings) (step, error) {
	odd := func(n uint32) bool { return n == 0 || n%2 == 1 && n <= clusterv1.MaxReplicas }
	switch {
	case settings == nil:
		return badChange("no settings")
	case !odd(settings.GetReplicationFactor()) || !odd(settings.GetDirectoryReplicas()):
		return badChange("the number of replicas must be odd, from 1 to 9, or 0 for the default")
	case settings.GetRepairAfter() > 0 && settings.GetRepairAfter() < minRepairAfter:
		return badChange("the time until repair must be at least 10s, or 0 for the default, or negative for never")
	case proto.Equal(settings, c.cluster.GetSettings()), c.cluster.GetSettings() == nil && proto.Equal(settings, &clusterv1.Settings{}):
		return step{}, nil
	case before != nil && !proto.Equal(before, c.cluster.GetSettings()) && (c.cluster.GetSettings() != nil || !proto.Equal(before, &clusterv1.Settings{})):
		return refuse("somebody else has changed the settings meanwhile: look at them, and change them again")
	}
	return step{apply: func() error {
		c.cluster.Settings = settings
		return nil
	}}, nil
}

// activateFormat raises the data format, once all nodes work with it. Builds do
// not ask themselves: replicas of different releases must decide alike. A cluster that
// has taken over its bucket before that was recorded has done so for ever.
func (c *change) activateFormat(format uint32, takenOver bool) (step, error) {
	if format == 0 {
		return badChange("no data format")
	}
	switch active := c.cluster.FormatOrFirst(); {
	case format == active:
		return step{}, nil
	case format < active:
		return refuse("the cluster uses data format %d and cannot go back to %d", active, format)
	}
	nodes, err := c.w.Nodes()
	if err != nil {
		return step{}, err
	}
	if err := CheckFormat(nodes, format); err != nil {
		return refuse("%s", err)
	}
	return step{apply: func() error {
		if takenOver && c.cluster.GetActiveVersion() <= clusterv1.FirstFormat {
			c.cluster.TakenOverAt = max(c.now, 1)
		}
		c.cluster.ActiveVersion = format
		return nil
	}}, nil
}

// CheckFormat says which node keeps a data format from being activated, or returns nil.
func CheckFormat(nodes []*clusterv1.Node, format uint32) error {
	for _, node := range nodes {
		if !node.Gone() && !node.WorksWith(format) {
			return fmt.Errorf("node %s runs release %q, which works with data formats %d to %d, not with %d: upgrade it first",
				node.GetNodeId(), node.GetVersion(), max(node.GetMinFormat(), clusterv1.FirstFormat), max(node.GetMaxFormat(), clusterv1.FirstFormat), format)
		}
	}
	return nil
}

// takeOver makes what is in the bucket the cluster's.
func (c *change) takeOver() (step, error) {
	if c.cluster.GetTakenOverAt() != 0 {
		return step{}, nil
	}
	return step{apply: func() error {
		c.cluster.TakenOverAt = max(c.now, 1)
		return nil
	}}, nil
}
