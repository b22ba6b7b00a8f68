package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// pauseRounds limits how long controlCluster keeps repeating a pause or resume because groups are being added to the cluster.
const pauseRounds = 4 * time.Second

var errRestoring = status.Error(codes.FailedPrecondition,
	"cannot resume compaction yet: the cluster was restored from a backup and would compact the same data twice; "+
		"to make the index consistent and resume compaction, run: skerry rebuild (see skerry doctor)")

// controlCluster pauses or resumes compaction in all data groups, even in those without ranges. It succeeds only if the directory afterwards lists no group
// that it has missed, not even one that is being created. Groups that are created later inherit the pause from the existing ones.
func (s *Service) controlCluster(
	ctx context.Context, pause bool, control groupCall[*nodev1.ControlCompactionResponse],
) (*adminv1.ControlCompactionResponse, error) {
	if _, err := s.currentMap(ctx, fanout.ControlCall.Name); err != nil {
		return nil, err
	}
	var waits backoff.Backoff
	deadline, changed := time.Now().Add(pauseRounds), map[uint64]bool{}
	m, _ := s.latestMap(ctx) // Without the directory, the known groups are still called. The next read reports the error.
	for {
		if err := s.pauseAfterRestore(ctx, m.GetCluster(), pause); err != nil {
			return nil, err
		}
		called, restoration := formedGroups(m), m.GetCluster().GetRestoration()
		response, err := s.controlGroups(ctx, called, control)
		if err != nil {
			return nil, err
		}
		for _, g := range response.Groups {
			g.Changed = g.Changed || changed[g.GroupId]
			changed[g.GroupId] = g.Changed
		}
		doubt := "groups are being created or replaced: repeat the command; if that lasts, see skerry groups and skerry doctor"
		switch m, err = s.latestMap(ctx); {
		case err != nil:
			doubt = "the directory group cannot confirm that these are all groups: " + status.Convert(err).Message()
		case len(m.GetGroups()) == 1+len(called) && slices.Equal(formedGroups(m), called) && proto.Equal(m.GetCluster().GetRestoration(), restoration):
			return response, nil
		case time.Now().Before(deadline) && waits.Retry(ctx) == nil:
			continue
		}
		response.Groups = slices.Insert(response.Groups, 0, &adminv1.GroupControl{GroupId: clusterv1.DirectoryGroup, Error: doubt})
		return response, nil
	}
}

// formedGroups returns the data groups that are no longer being created.
func formedGroups(m *clusterv1.RangeMap) (ids []uint64) {
	for _, g := range m.GetGroups() {
		if g.GetGroupId() != clusterv1.DirectoryGroup && g.GetState() != clusterv1.GroupState_GROUP_STATE_CREATING {
			ids = append(ids, g.GetGroupId())
		}
	}
	return ids
}

// latestMap returns a map that includes every change made before the call. On an error it returns the router's cached map, which must exist.
func (s *Service) latestMap(ctx context.Context) (*clusterv1.RangeMap, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	_ = s.fanout.Source.Refresh(ctx) // This may join a read that started before this call, so a second refresh follows.
	err := s.fanout.Source.Refresh(ctx)
	return s.fanout.Source.Map().Proto(), err
}

// pauseAfterRestore records, while a restore is in progress, whether compaction is to stay paused afterwards. That is needed because the end of a restore
// overwrites every group's pause setting. A resume is recorded but still returns an error, because compaction cannot run yet.
func (s *Service) pauseAfterRestore(ctx context.Context, cluster *clusterv1.Cluster, pause bool) (err error) {
	r := cluster.GetRestoration()
	if r.Open() && r.GetPaused() != pause {
		if feature := clusterv1.FeaturePauseDuringRestore; !cluster.Supports(feature) {
			return status.Errorf(codes.FailedPrecondition, "compaction is paused for a restore, and a pause or resume for the time after it "+
				"needs data format %d: repeat the command when the restore is complete (see skerry doctor)", feature.Format())
		}
		action := &nodev1.OperateRequest_AdvanceRestoration{AdvanceRestoration: &clusterv1.Restoration{BackupId: r.GetBackupId(), Paused: pause}}
		_, err = s.Operate(ctx, &adminv1.OperateRequest{Operation: &nodev1.OperateRequest{Action: action}})
	}
	if err == nil && r.Open() && !pause {
		return errRestoring
	}
	return err
}
