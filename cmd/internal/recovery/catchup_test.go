package recovery

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// segmentJobs is a fake cluster in which group 2 owns the streams, and so gets all cancellations of jobs over segments.
type segmentJobs struct {
	adminv1.AdminServiceClient
	layout *clusterv1.RangeMap
	jobs   map[uint64]string
}

func (c segmentJobs) ClusterState(context.Context, *adminv1.ClusterStateRequest, ...grpc.CallOption) (*adminv1.ClusterStateResponse, error) {
	return &adminv1.ClusterStateResponse{State: &nodev1.ClusterStateResponse{Map: c.layout}}, nil
}

func (c segmentJobs) CompactionStatus(context.Context, *adminv1.CompactionStatusRequest, ...grpc.CallOption) (*adminv1.CompactionStatusResponse, error) {
	response := &adminv1.CompactionStatusResponse{}
	for id, name := range c.jobs {
		status := &nodev1.CompactionStatusResponse{Jobs: []*nodev1.JobInfo{{Name: name}}}
		response.Groups = append(response.Groups, &adminv1.GroupCompaction{GroupId: id, Status: status})
	}
	return response, nil
}

func (c segmentJobs) ControlCompaction(_ context.Context, request *adminv1.ControlCompactionRequest,
	_ ...grpc.CallOption) (*adminv1.ControlCompactionResponse, error) {
	if c.jobs[2] == request.GetJob() {
		delete(c.jobs, 2)
	}
	return &adminv1.ControlCompactionResponse{}, nil
}

func TestCatchUpCancelsJobsAndIgnoresStrayOnes(t *testing.T) {
	node := &clusterv1.Node{NodeId: "a", RaftAddress: "a:2", State: clusterv1.NodeState_NODE_STATE_UP}
	layout, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: "c", Node: node, Groups: 2, StreamGroups: 1})
	if err != nil {
		t.Fatal(err)
	}
	cluster := segmentJobs{layout: layout, jobs: map[uint64]string{2: "running", 3: "stray"}}
	index := &Index{operator: operator{&Client{Timeout: time.Minute}, cluster}}
	if err := index.cancelJobs(t.Context()); err != nil || cluster.jobs[2] != "" {
		t.Errorf("the jobs are %v, and the error is %v", cluster.jobs, err)
	}
}
