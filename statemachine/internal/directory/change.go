package directory

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/storage/kv"
)

// These limits keep the range map small, because the map is sent to every router.
const (
	maxNodes = 1_000 // not counting REMOVED nodes
	// maxNodeRecords includes REMOVED nodes, whose records are kept so that they cannot rejoin.
	maxNodeRecords = 10_000
	maxGroups      = 4_096
	maxRanges      = 10_000
	// maxEnded is the number of ended operations that are kept.
	maxEnded = 256
	// maxChange limits the size of an encoded change, and maxText limits the size of each string in a change. Both are in bytes.
	maxChange = 64 << 10
	maxText   = 1 << 10
)

// change holds the state of one DirectoryChange while it is applied. Its methods check the change against their own copies of
// the records, without writing anything. They return a step, which does the writing.
type change struct {
	*raftlogv1.DirectoryChange
	w         *Writer
	cluster   *clusterv1.Cluster
	requestID []byte
	// now is the log time, in Unix nanoseconds.
	now int64
	// outcome holds the ids that the change created. For a repeated change it holds the ids from the first time.
	outcome *raftlogv1.DirectoryOutcome
}

// step is the result of checking a change: a refusal, or a function that applies the change. If both are nil, the change was
// already applied.
type step struct {
	refusal *raftlogv1.Result
	apply   func() error
	// keepsMap is set if apply changes nothing that is part of the map.
	keepsMap bool
}

func refuse(format string, args ...any) (step, error) {
	return step{refusal: results.Conflict(format, args...)}, nil
}

func badChange(text string) (step, error) {
	return step{refusal: results.Invalid(errors.New(text))}, nil
}

// Change applies a command with a DirectoryChange at a log time. It returns the data format that is active afterwards, or 0 if
// the command could not be decoded or there is no cluster yet.
func Change(tx *kv.Tx, command *raftlogv1.Command, logTime int64) (*raftlogv1.Result, uint32, error) {
	if len(command.GetPayload()) > maxChange {
		return results.Invalid(errors.New("the directory change is too large")), 0, nil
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
		return results.Conflict("there is no cluster yet: create one first"), 0, nil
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

// take runs a step, and increments the map version if the step changes anything. A repeated change returns ALREADY even if it
// expects an older map version, because applying that change the first time has itself raised the version.
func (c *change) take(s step) (*raftlogv1.Result, error) {
	if s.refusal.GetStatus() == raftlogv1.Result_STATUS_INVALID {
		return s.refusal, nil
	}
	if s.refusal == nil && s.apply == nil {
		return results.Already(), nil
	}
	if expected := c.GetExpectedMapVersion(); expected != 0 && expected != c.cluster.GetMapVersion() {
		return results.Conflict("the change expects range map version %d, but the current version is %d: reload the range map and retry",
			expected, c.cluster.GetMapVersion()), nil
	}
	if s.refusal != nil {
		return s.refusal, nil
	}
	if err := s.apply(); err != nil {
		return nil, err
	}
	if s.keepsMap {
		return results.OK(), nil
	}
	c.cluster.MapVersion++
	return results.OK(), c.w.PutCluster(c.cluster)
}

func (c *change) decide() (step, error) {
	if r := c.cluster.GetRestoration(); r.Open() && c.changesRanges() {
		if r.GetOutdated() {
			return refuse("the index is behind its bucket: ranges cannot change until it has been reconciled; see skerry doctor")
		}
		return refuse("groups are being restored from backup %s: ranges cannot change until skerry rebuild has finished the restore; see skerry doctor",
			r.GetBackupId())
	}
	switch change := c.GetChange().(type) {
	case *raftlogv1.DirectoryChange_RegisterNode:
		return c.registerNode(change.RegisterNode.GetNode(), nil)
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
	case *raftlogv1.DirectoryChange_AddMarker:
		return c.of(clusterv1.FeatureMarkers, func() (step, error) { return c.addMarker(change.AddMarker) })
	case *raftlogv1.DirectoryChange_DeclareOutdated:
		return c.of(clusterv1.FeatureMarkers, func() (step, error) { return c.declareOutdated(change.DeclareOutdated) })
	}
	return badChange("the directory change is empty, or unknown to this release")
}

// of calls decide if the data format that has the given feature is active. Otherwise it refuses the change.
func (c *change) of(feature clusterv1.Feature, decide func() (step, error)) (step, error) {
	if !c.cluster.Supports(feature) {
		return refuse("the change needs data format %d, but the cluster uses %d: once all nodes run this release, run skerry upgrade finalize",
			feature.Format(), c.cluster.FormatOrFirst())
	}
	return decide()
}

// repeatable reports whether the command has a request id, which is needed to recognise a repeat.
func (c *change) repeatable() bool { return len(c.requestID) == 16 }

const noRequestID = "the change needs a request id of 16 bytes, so that retries can be detected"

// why returns the actor and the reason of the change as one text.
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

// text truncates s and removes invalid UTF-8, so that it can be stored.
func text(s string) string {
	if len(s) > maxText {
		s = s[:maxText]
	}
	return strings.ToValidUTF8(s, "")
}

func fits(texts ...string) bool {
	return !slices.ContainsFunc(texts, func(s string) bool { return len(s) > maxText || !utf8.ValidString(s) })
}

// allocate returns the next id from a counter. It treats 0 as 1, because clusters of the first releases lack some counters.
func allocate(counter *uint64) uint64 {
	*counter = max(*counter, 1)
	id := *counter
	*counter++
	return id
}

// minRepairAfter is the shortest allowed delay before a repair. It is long enough that a restarting node is not mistaken for a dead
// one.
const minRepairAfter = int64(10 * time.Second)

// changeSettings replaces the settings as a whole. The checks in this function must never change. Settings that were added later,
// such as those for rebalancing, are therefore validated by the proposer.
func (c *change) changeSettings(settings, before *clusterv1.Settings) (step, error) {
	odd := func(n uint32) bool { return n == 0 || n%2 == 1 && n <= clusterv1.MaxReplicas }
	switch {
	case settings == nil:
		return badChange("the change has no settings")
	case !odd(settings.GetReplicationFactor()) || !odd(settings.GetDirectoryReplicas()):
		return badChange("the number of replicas must be odd, from 1 to 9, or 0 for the default")
	case settings.GetRepairAfter() > 0 && settings.GetRepairAfter() < minRepairAfter:
		return badChange("the delay before a repair must be at least 10s; use 0 for the default, or a negative value to never repair")
	case proto.Equal(settings, c.cluster.GetSettings()), c.cluster.GetSettings() == nil && proto.Equal(settings, &clusterv1.Settings{}):
		return step{}, nil
	case before != nil && !proto.Equal(before, c.cluster.GetSettings()) && (c.cluster.GetSettings() != nil || !proto.Equal(before, &clusterv1.Settings{})):
		return refuse("somebody else has changed the settings in the meantime: review them and retry")
	}
	return step{apply: func() error {
		c.cluster.Settings = settings
		return nil
	}}, nil
}

// activateFormat raises the data format if all nodes support it. It checks only the nodes' records and never the running build,
// because replicas of different releases must reach the same result.
//
// Data format 1 did not record whether the cluster has taken over the dead letters and placement rules in its bucket. If the parameter
// takenOver is true, that takeover is recorded when the cluster leaves format 1.
func (c *change) activateFormat(format uint32, takenOver bool) (step, error) {
	if format == 0 {
		return badChange("the change names no data format")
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

// CheckFormat returns an error that names a node which does not support the data format, or nil if all nodes support it.
func CheckFormat(nodes []*clusterv1.Node, format uint32) error {
	for _, node := range nodes {
		if !node.Gone() && !node.WorksWith(format) {
			return fmt.Errorf("node %s runs release %q, which works with data formats %d to %d, not with %d: upgrade that node first",
				node.GetNodeId(), node.GetVersion(), max(node.GetMinFormat(), clusterv1.FirstFormat), max(node.GetMaxFormat(), clusterv1.FirstFormat), format)
		}
	}
	return nil
}

// takeOver records that the cluster now handles the bucket's dead letters and placement rules. This cannot be undone.
func (c *change) takeOver() (step, error) {
	if c.cluster.GetTakenOverAt() != 0 {
		return step{}, nil
	}
	return step{apply: func() error {
		c.cluster.TakenOverAt = max(c.now, 1)
		return c.startMarkers()
	}}, nil
}
