package events

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// Of the equal events in one period, the first few are kept, and the last one with the number of the others.
	// Periods follow the events' times, so all nodes sum up the copies of an event in the same way.
	period        = 15 * time.Minute
	keptPerPeriod = 4
	// waitingMax limits the events that are not stored yet, and the different events that are counted.
	waitingMax = 4096
	// textBytesMax limits an event's text and each of its fields.
	textBytesMax = 1000
	retryPause   = 5 * time.Second
)

// History collects the events of a process, and stores them in the background. It is safe for concurrent use.
type History struct {
	wake chan struct{}
	// storing is held while events are stored.
	storing sync.Mutex

	mu     sync.Mutex
	source string
	// store is nil until Keep or Forward is called. dir is empty after Forward.
	store   func([]*nodev1.Event) (stored int, err error)
	dir     string
	waiting []*nodev1.Event
	counted map[sameEvents]*count
}

type sameEvents struct {
	periodEnd   int64
	text, group string
	// details is empty in a flood of different events, which must not use up the room for counts.
	details [4]string
}

type count struct {
	events uint64
	// last sums up the events after the first keptPerPeriod, and is nil if there are none.
	last *nodev1.Event
}

// New returns a history that holds its events in memory until Keep or Forward is called.
func New() *History {
	return &History{wake: make(chan struct{}, 1), counted: map[sameEvents]*count{}}
}

// Keep makes a node's history store its events in a folder.
func (h *History) Keep(source, dir string) {
	h.attach(source, dir, func(events []*nodev1.Event) (int, error) { return appendTo(dir, events) })
}

// Forward makes the history of a process without a disk pass its events on.
func (h *History) Forward(source string, send func(*nodev1.Event) error) {
	h.attach(source, "", func(events []*nodev1.Event) (int, error) {
		for i, e := range events {
			if err := send(e); err != nil {
				return i, err
			}
		}
		return len(events), nil
	})
}

func (h *History) attach(source, dir string, store func([]*nodev1.Event) (int, error)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.source = source
	h.dir = dir
	h.store = store
	for _, e := range h.waiting {
		e.Source = source
	}
}

// Complete gives an event a time, an id and a source, unless it has them, and shortens its texts.
func (h *History) Complete(e *nodev1.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e.At = cmp.Or(e.At, time.Now().UnixNano())
	e.Id = shorten(cmp.Or(e.Id, rand.Text()))
	e.Source = shorten(cmp.Or(e.Source, h.source))
	e.Text = shorten(e.Text)
	for name, value := range e.Fields {
		e.Fields[name] = shorten(value)
		if value == "" {
			delete(e.Fields, name)
		}
	}
	for name, value := range e.Values {
		e.Values[name] = shorten(value)
	}
}

func shorten(text string) string {
	if len(text) > textBytesMax {
		text = text[:textBytesMax] + "…"
	}
	return strings.ToValidUTF8(text, "?")
}

// Add takes an event over. It never waits for a disk or a node (invariant events-delay-nothing).
func (h *History) Add(e *nodev1.Event) {
	h.Complete(e)
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.waiting) >= waitingMax || len(h.counted) >= waitingMax {
		if e.Kind != string(Operator) || len(h.waiting) >= 2*waitingMax {
			e = &nodev1.Event{At: e.At, Id: e.Id, Source: h.source, Kind: string(Warning), Name: string(General), Text: lostText}
		}
	}
	if e.Kind == string(Operator) || !h.sumUp(e) {
		h.waiting = append(h.waiting, e)
	}
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

const lostText = "an event was lost: there are too many, or they cannot be stored"

// sumUp counts an event, and reports whether it has become part of a summary (invariant storms-are-summed-up).
func (h *History) sumUp(e *nodev1.Event) bool {
	key := sameEvents{periodEnd: time.Unix(0, e.At).Truncate(period).Add(period).UnixNano(), text: e.Text, group: e.Fields["group"]}
	if len(h.counted) < waitingMax/2 {
		key.details = [...]string{e.Source, e.Fields["tenant"], e.Fields["tenants"], e.Fields["object"]}
	}
	c := h.counted[key]
	if c == nil {
		c = &count{}
		h.counted[key] = c
	}
	c.events++
	if c.events <= keptPerPeriod {
		return false
	}
	if c.last != nil {
		e.Repeats += c.last.Repeats + 1
	}
	c.last = e
	return true
}

// Record is like Add, but also stores the event, unless it is summed up.
func (h *History) Record(e *nodev1.Event) error {
	if !slices.Contains(Kinds, Kind(e.GetKind())) {
		return fmt.Errorf("there is no kind of event %.64q", e.GetKind())
	}
	h.Add(proto.CloneOf(e))
	return h.Flush(false)
}

// Adopt adds those of the cluster's latest changes that a node lacks, because it was away or has joined later.
func (h *History) Adopt(list Lister) error {
	all, listErr := list(&nodev1.ListEventsRequest{Kind: string(Operator)})
	own, err := h.List(&nodev1.ListEventsRequest{Kind: string(Operator), Limit: nodev1.EventsMax})
	if err = cmp.Or(listErr, err); err != nil {
		return err
	}
	for _, e := range all.GetEvents() {
		if !slices.ContainsFunc(own.Events, func(known *nodev1.Event) bool { return known.Id == e.Id }) {
			h.Add(proto.CloneOf(e))
		}
	}
	return nil
}

// Run stores events until the context ends, and then those that are left.
func (h *History) Run(ctx context.Context) {
	retry := time.NewTicker(retryPause)
	defer retry.Stop()
	for ctx.Err() == nil {
		wake := h.wake
		if h.Flush(false) != nil { // Other log lines report a failing disk or cluster.
			wake = nil
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-retry.C:
		}
	}
	_ = h.Flush(true)
}

// Flush stores the events that wait. Only the last flush of a process stores the summaries of unfinished periods.
func (h *History) Flush(last bool) error {
	h.storing.Lock()
	defer h.storing.Unlock()
	h.mu.Lock()
	for key, c := range h.counted {
		if last || key.periodEnd <= time.Now().UnixNano() {
			delete(h.counted, key)
			if c.last != nil && len(h.waiting) < 2*waitingMax {
				h.waiting = append(h.waiting, c.last)
			}
		}
	}
	waiting, store := h.waiting, h.store
	h.mu.Unlock()
	if store == nil || len(waiting) == 0 {
		return nil
	}
	stored, err := store(waiting)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.waiting = slices.Clone(h.waiting[stored:])
	return err
}

// List returns a node's events, including those that are not stored yet.
func (h *History) List(request *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
	h.mu.Lock()
	unstored, dir := slices.Clone(h.waiting), h.dir
	for _, c := range h.counted {
		unstored = append(unstored, c.last)
	}
	h.mu.Unlock()
	response := &nodev1.ListEventsResponse{}
	for _, e := range unstored {
		if e != nil && request.Matches(e) {
			response.Events = append(response.Events, proto.CloneOf(e))
		}
	}
	for _, kind := range Kinds {
		stored, err := readFrom(dir, kind, request)
		if err != nil {
			return nil, err
		}
		response.Events = append(response.Events, stored...)
	}
	response.KeepNewest(request.Most())
	return response, nil
}
