package reads

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/stack"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// groupsTimeout limits a QueryGroups call, so that a group that cannot confirm its leader does not hold up the other groups' responses for long.
// It allows for a CPU quota, which may stall each of a read index round's steps for a tenth of a second.
const groupsTimeout = 400 * time.Millisecond

// QueryGroups serves QueryStreams requests concurrently. A request that fails or takes too long gets an empty response. The router then
// sends its queries in other calls, which report the error.
func (r *Reads) QueryGroups(ctx context.Context, request *nodev1.QueryGroupsRequest) (*nodev1.QueryGroupsResponse, error) {
	requests := request.GetRequests()
	if len(requests) == 0 || len(requests) > nodev1.MaxGroupsRequests {
		return nil, fault.ToStatus(fmt.Errorf("%w: %d requests in a call, want 1 to %d", fault.ErrBadRequest, len(requests), nodev1.MaxGroupsRequests), 0)
	}
	ctx, cancel := context.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	responses, panics := make([]*nodev1.QueryStreamsResponse, len(requests)), make(chan string, len(requests))
	serve := func(i int) {
		defer func() {
			if cause := recover(); cause != nil {
				panics <- fmt.Sprintf("%v\n%s", cause, debug.Stack())
			}
		}()
		var err error
		if responses[i], err = r.QueryStreams(ctx, requests[i]); err != nil {
			responses[i] = &nodev1.QueryStreamsResponse{}
		}
	}
	var others sync.WaitGroup
	for i := 1; i < len(requests); i++ {
		others.Go(func() {
			stack.Grow()
			serve(i)
		})
	}
	serve(0)
	others.Wait()
	if len(panics) > 0 {
		panic(<-panics) // Only on this goroutine does the server turn a panic into an error.
	}
	return &nodev1.QueryGroupsResponse{Responses: responses}, nil
}
