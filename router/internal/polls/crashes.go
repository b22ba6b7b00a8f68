package polls

import (
	"context"
	"crypto/rand"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/connend"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// This file reports the connections of workers to the directory's leader, which recognises crashes and returns a limit
// for the worker's jobs. See shardgroup/internal/crashes.

const (
	// A poll waits at most arrivalTimeout for the directory, and other events wait eventTimeout in the background.
	arrivalTimeout, eventTimeout = 500 * time.Millisecond, 5 * time.Second
	// A limit ends if the directory has not confirmed it for limitKept.
	limitKept = 10 * time.Minute
)

type heldJob struct {
	name  string
	token uint64
}

// session is what a router knows about the worker on one connection.
type session struct {
	host string

	mu sync.Mutex
	// id changes when the worker returns after a long silence, during which it has used other routers.
	id     string
	slots  uint32
	done   uint64
	polled time.Time
	// held has the jobs of the last response, and reported those of the last request, which a retry repeats.
	held, reported map[heldJob]bool
	// stopping means that the last poll did not offer the worker's free slots, as during a shutdown.
	stopping bool
	// shared is when a poll last reported a job that another worker must have received on this connection.
	shared time.Time
	// abandoned is when a poll last left out a job, as a worker does after an error such as an outage of the bucket.
	abandoned time.Time
	ended     bool

	history   *nodev1.CrashHistory
	confirmed time.Time
}

// sessionOf returns the session of a call's connection, or nil if the end of the connection cannot be observed.
func (s *Service) sessionOf(ctx context.Context) *session {
	connection := connend.Of(ctx)
	host, _, err := net.SplitHostPort(addressOf(ctx))
	if connection == nil || err != nil {
		return nil
	}
	found, known := s.sessions.LoadOrStore(connection, &session{host: host})
	if !known {
		context.AfterFunc(connection, func() {
			s.sessions.Delete(connection)
			s.sendInBackground(found.(*session), found.(*session).end(time.Now()))
		})
	}
	return found.(*session)
}

// admit returns how many jobs a poll may take.
func (s *Service) admit(ctx context.Context, worker *session, request *metastorev1.PollCompactionJobsRequest) int {
	slots := int(min(request.GetJobCapacity(), pollSlotsMax))
	if worker == nil {
		return slots
	}
	if event := worker.begin(request, time.Now()); event != nil {
		ctx, cancel := context.WithTimeout(ctx, arrivalTimeout)
		defer cancel()
		s.sendEvent(ctx, worker, event)
	}
	if limit := worker.limit(time.Now()); limit > 0 {
		return min(slots, max(0, limit-running(request)))
	}
	return slots
}

func running(request *metastorev1.PollCompactionJobsRequest) (jobs int) {
	for _, update := range request.GetStatusUpdates() {
		if !isResult(update) {
			jobs++
		}
	}
	return jobs
}

// begin notes a poll, and returns the event that must precede its offers, or nil.
func (w *session) begin(request *metastorev1.PollCompactionJobsRequest, now time.Time) *nodev1.WorkerEvent {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := now.Sub(w.polled) > workerKept
	wasShared := w.isShared(now)
	reported := map[heldJob]bool{}
	for _, update := range request.GetStatusUpdates() {
		job := heldJob{update.GetName(), update.GetToken()}
		reported[job] = true
		if !first && !w.held[job] && !w.reported[job] {
			w.shared = now
		}
		if isResult(update) && w.held[job] {
			w.done++
			delete(w.held, job)
		}
	}
	for job := range w.held {
		if !reported[job] {
			w.abandoned = now
		}
	}
	slots := min(request.GetJobCapacity(), pollSlotsMax) + uint32(running(request))
	w.slots = max(w.slots, slots)
	w.stopping = request.GetJobCapacity() == 0 && slots < w.slots
	w.reported = reported
	w.polled = now
	switch {
	case first:
		w.id = rand.Text()
		w.history = nil
		return w.event(nodev1.WorkerEvent_KIND_ARRIVED, reported)
	case w.isShared(now) && !wasShared:
		w.history = nil
		return w.event(nodev1.WorkerEvent_KIND_SHARED, nil)
	}
	return nil
}

// finish notes the response to a poll, and returns the event for it, or nil.
func (w *session) finish(response *metastorev1.PollCompactionJobsResponse) *nodev1.WorkerEvent {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held = map[heldJob]bool{}
	for _, assignment := range response.GetAssignments() {
		w.held[heldJob{assignment.GetName(), assignment.GetToken()}] = true
	}
	if w.history == nil || w.ended {
		return nil
	}
	return w.event(nodev1.WorkerEvent_KIND_POLLED, w.held)
}

// end notes that the connection was closed, and returns the event for it, or nil.
func (w *session) end(now time.Time) *nodev1.WorkerEvent {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	switch {
	case now.Sub(w.polled) > workerKept, w.isShared(now):
		return nil
	case w.stopping:
		return w.event(nodev1.WorkerEvent_KIND_STOPPED, nil)
	case now.Sub(w.abandoned) <= workerKept: // If its next connection lacks these jobs too, that proves no crash.
		return w.event(nodev1.WorkerEvent_KIND_LEFT, nil)
	}
	return w.event(nodev1.WorkerEvent_KIND_LEFT, w.held)
}

func (w *session) isShared(now time.Time) bool { return now.Sub(w.shared) <= workerKept }

// event returns an event of the session. The caller holds the lock.
func (w *session) event(kind nodev1.WorkerEvent_Kind, jobs map[heldJob]bool) *nodev1.WorkerEvent {
	event := &nodev1.WorkerEvent{Kind: kind, Connection: w.id, Host: w.host, Slots: w.slots, JobsDone: w.done, History: w.history}
	for job := range jobs {
		if len(event.Jobs) < pollSlotsMax && validName(job.name) {
			event.Jobs = append(event.Jobs, &nodev1.HeldJob{Name: job.name, Token: job.token})
		}
	}
	return event
}

// limit returns how many jobs the worker may hold, or 0 for no limit.
func (w *session) limit(now time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isShared(now) || now.Sub(w.confirmed) > limitKept {
		w.history = nil
	}
	return int(w.history.GetLimit())
}

func (s *Service) sendInBackground(worker *session, event *nodev1.WorkerEvent) {
	if event == nil {
		return
	}
	s.options.Background.Start(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, eventTimeout)
		defer cancel()
		history := s.sendEvent(ctx, worker, event)
		if event.Kind == nodev1.WorkerEvent_KIND_LEFT {
			s.reportLost(ctx, event.Jobs, history)
		}
	})
}

// sendEvent returns the worker's history. It returns nil after an error, and a failed event is not repeated: polls must
// work without the directory, and with one of an earlier release.
func (s *Service) sendEvent(ctx context.Context, worker *session, event *nodev1.WorkerEvent) *nodev1.CrashHistory {
	request := &nodev1.PollCompactionRequest{GroupId: clusterv1.DirectoryGroup, Worker: event}
	response, err := s.call(ctx, fanout.WorkerCall, make(chan struct{}, 1), nil, request)
	if err != nil {
		s.log.Debug("the directory has not taken an event of a compaction-worker", zap.Error(err))
		return nil
	}
	worker.mu.Lock()
	defer worker.mu.Unlock()
	worker.history = response.GetCrashes()
	worker.confirmed = time.Now()
	return worker.history
}

// reportLost names the jobs of a worker that keeps crashing to their groups. The jobs of a first crash count as
// failures. Otherwise one fatal job could go round a large fleet for ever.
func (s *Service) reportLost(ctx context.Context, jobs []*nodev1.HeldJob, history *nodev1.CrashHistory) {
	alone := len(jobs) == 1
	m := s.fanout.Source.Map()
	if m == nil || history.GetCrashes() < 2 || alone && history.GetLimit() == 0 {
		return
	}
	var lost reports
	for i, job := range jobs {
		tenant, shard, _, _ := metastorev1.ParseJobName(job.Name) // An event has only valid names.
		lost.add(fanout.PointSpan(tenant, shard), i)
	}
	var all sync.WaitGroup
	for _, part := range fanout.Cover(m, lost.spans) {
		request := &nodev1.PollCompactionRequest{
			GroupId: part.Group, ReportsOnly: true, CountDue: true, Lost: &nodev1.LostJobs{Alone: alone},
		}
		for _, i := range lost.of(part) {
			request.Lost.Jobs = append(request.Lost.Jobs, jobs[i])
		}
		all.Go(func() {
			// After an error, the jobs count as failures.
			_, _ = s.call(ctx, fanout.WorkerCall, make(chan struct{}, 1), nil, request)
		})
	}
	all.Wait()
}
