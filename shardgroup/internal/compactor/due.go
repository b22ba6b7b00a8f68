package compactor

import (
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// maxDueJobs limits how many due jobs a group counts for one response, because counting each job costs a row read. If a group reports
// this many, the router offers that group all of the worker's free slots.
const maxDueJobs = 16

// describe adds the group's remaining work to a response, in the form that the request asks for.
func (p *polls) describe(v statemachine.View, request *nodev1.PollCompactionRequest, response *nodev1.PollCompactionResponse) (err error) {
	config, now := p.rules(), p.group.LogTime(v)
	if !request.GetCountDue() {
		response.Backlog, err = backlog(v, now, config.Compaction)
		return err
	}
	config.Paused = config.Paused || v.Paused
	levels, err := schedule.CountDue(planview.Of(v), config, now, maxDueJobs)
	if err != nil {
		return err
	}
	due, jobs := &nodev1.DueWork{}, 0
	for _, level := range levels {
		due.Levels = append(due.Levels, &nodev1.DueLevel{Level: level.Level, Jobs: uint32(level.Jobs), AgeNanos: int64(now.Sub(level.Oldest))})
		jobs += level.Jobs
	}
	due.More = jobs == maxDueJobs
	response.Due = due
	return nil
}

// isProbe reports whether a request only asks which work is due. A probe changes nothing, so it need not wait for other polls.
func isProbe(request *nodev1.PollCompactionRequest) bool {
	return request.GetCountDue() && request.GetReportsOnly() && !request.GetAlsoFill() && len(request.GetPoll().GetStatusUpdates()) == 0
}

func (p *polls) probe(request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	response := &nodev1.PollCompactionResponse{}
	if err := p.group.Inspect(func(v statemachine.View) error { return p.describe(v, request, response) }); err != nil {
		return nil, err
	}
	return response, nil
}
