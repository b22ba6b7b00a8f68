package flamegraphs

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/pprof/profile"
)

// This file makes profiles from the recordings of a real Go service.

// profileType is one of the five kinds of profile that a Go service sends.
type profileType struct {
	// name is the value of __name__, and id what queries ask for.
	name, id string
	// samples is the number of stacks that are drawn for one profile. 60 CPU samples in 15 s are 4 % of a core.
	samples int
}

var profileTypes = []profileType{
	{"process_cpu", "process_cpu:cpu:nanoseconds:cpu:nanoseconds", 60},
	{"memory", "memory:alloc_space:bytes:space:bytes", 100},
	{"goroutine", "goroutine:goroutine:count:goroutine:count", 60},
	{"mutex", "mutex:delay:nanoseconds:contentions:count", 10},
	{"block", "block:delay:nanoseconds:contentions:count", 30},
}

// recording holds the samples of all recorded profiles of one type.
type recording struct {
	profileType
	first   *profile.Profile
	samples []recordedSample
	// frames lists where each location occurs.
	frames map[*profile.Location][]frame
}

type recordedSample struct {
	stack  []*profile.Location
	values []int64
	// unique is set if no other sample has the stack.
	unique bool
}

// frame is a location's place in a stack, counted from the leaf.
type frame struct {
	stack []*profile.Location
	depth int
}

// loadRecording reads the files of a folder whose names start with that of the type.
func loadRecording(dir string, t profileType) (*recording, error) {
	r := &recording{profileType: t, frames: map[*profile.Location][]frame{}}
	locations, seen := map[uint64]*profile.Location{}, map[string][]int{}
	names, _ := filepath.Glob(filepath.Join(dir, t.name+"*"))
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err == nil {
			r.first, err = profile.ParseData(content)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		for _, s := range r.first.Sample {
			if len(s.Location) == 0 { // Pyroscope drops such samples, so totals could not be predicted.
				continue
			}
			var key []byte
			for i, l := range s.Location {
				if locations[l.Address] == nil {
					locations[l.Address] = l
				}
				s.Location[i] = locations[l.Address]
				r.frames[s.Location[i]] = append(r.frames[s.Location[i]], frame{s.Location, i})
				key = fmt.Append(key, l.Address, " ")
			}
			times := int64(1)
			if t.name == "process_cpu" { // Each tick of the profiler is drawn on its own.
				times, s.Value = s.Value[0], []int64{1, r.first.Period}
			}
			for range times {
				seen[string(key)] = append(seen[string(key)], len(r.samples))
				r.samples = append(r.samples, recordedSample{stack: s.Location, values: s.Value})
			}
		}
	}
	if len(r.samples) == 0 {
		return nil, fmt.Errorf("%s has no file %s* with samples", dir, t.name)
	}
	for _, at := range seen {
		r.samples[at[0]].unique = len(at) == 1
	}
	return r, nil
}

// drawStack returns a recorded sample, or a variant of it. The share of the stacks that were recorded only once
// estimates how often the service would show a new one. So in place of such a stack comes a new one: its callers, and
// the callees of another stack with the same location. That keeps stacks changing, however long the history is.
func (r *recording) drawStack(random *rand.Rand) recordedSample {
	s := r.samples[random.IntN(len(r.samples))]
	if s.unique {
		depth := random.IntN(len(s.stack))
		others := r.frames[s.stack[depth]]
		other := others[random.IntN(len(others))]
		s.stack = slices.Concat(other.stack[:other.depth], s.stack[depth:])
	}
	return s
}

// draw returns an encoded profile.
func (r *recording) draw(random *rand.Rand, at time.Time) []byte {
	p := &profile.Profile{
		PeriodType: &profile.ValueType{Type: r.first.PeriodType.Type, Unit: r.first.PeriodType.Unit},
		Period:     r.first.Period, TimeNanos: at.UnixNano(), Mapping: []*profile.Mapping{{ID: 1, HasFunctions: true}},
	}
	for _, t := range r.first.SampleType { // Encoding writes into all parts of a profile, so none can be shared.
		p.SampleType = append(p.SampleType, &profile.ValueType{Type: t.Type, Unit: t.Unit})
	}
	locations, functions := map[*profile.Location]*profile.Location{}, map[string]*profile.Function{}
	function := func(of *profile.Function) *profile.Function {
		if functions[of.Name] == nil {
			functions[of.Name] = &profile.Function{ID: uint64(len(functions) + 1), Name: of.Name, Filename: of.Filename}
			p.Function = append(p.Function, functions[of.Name])
		}
		return functions[of.Name]
	}
	for range r.profileType.samples {
		drawn := r.drawStack(random)
		sample := &profile.Sample{Value: drawn.values, Location: make([]*profile.Location, 0, len(drawn.stack))}
		for _, of := range drawn.stack {
			l := locations[of]
			if l == nil {
				l = &profile.Location{ID: uint64(len(locations) + 1), Mapping: p.Mapping[0]}
				for _, line := range of.Line {
					l.Line = append(l.Line, profile.Line{Function: function(line.Function), Line: line.Line})
				}
				locations[of] = l
				p.Location = append(p.Location, l)
			}
			sample.Location = append(sample.Location, l)
		}
		p.Sample = append(p.Sample, sample)
	}
	var encoded bytes.Buffer
	_ = p.WriteUncompressed(&encoded) // A buffer takes every write.
	return encoded.Bytes()
}
