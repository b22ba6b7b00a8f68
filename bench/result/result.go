// Package result reads, writes and compares the benchmark's result files.
package result

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
)

// Format is the version of the result file format. Within a version, fields are only ever added.
const Format = 1

// File holds the results of one bench command.
type File struct {
	Format  int       `json:"format"`
	Command []string  `json:"command"`
	Began   time.Time `json:"began"`
	// Version is the version of the benchmark binary.
	Version  string            `json:"version"`
	Machine  Machine           `json:"machine"`
	Workload generate.Settings `json:"workload"`
	Targets  []Target          `json:"targets"`
	Runs     []Run             `json:"runs"`
	// Effects shows how background loads affected other calls. Each entry compares runs under such a load with their baseline.
	Effects []Effect `json:"effects,omitempty"`
	Steps   []Step   `json:"steps,omitempty"`
	// Rounds summarizes the steps that were repeated.
	Rounds []Rounds `json:"rounds,omitempty"`
	// Capacities holds the highest rate that each cluster size reached, for each run. Scaling holds the medians of these rates.
	Capacities []Capacity `json:"capacities,omitempty"`
	Scaling    []Scaling  `json:"scaling,omitempty"`
	// Loads holds the rates of a search for the highest load, in rising order.
	Loads []Load `json:"loads,omitempty"`
}

// Target is a metastore that was measured.
type Target struct {
	Name      string   `json:"name"`
	Addresses []string `json:"addresses,omitempty"`
	// Command is the target's command line, if the benchmark started it.
	Command []string `json:"command,omitempty"`
	// Added is the number of workload blocks stored at the end. The target has the blocks with indexes below Added.
	Added uint64 `json:"added"`
	// Compacted is set if compaction has replaced blocks. The responses to block queries can then no longer be checked.
	Compacted bool `json:"compacted,omitempty"`
}

// Run is one measurement.
type Run struct {
	Scenario   string  `json:"scenario"`
	Target     string  `json:"target"`
	Repetition int     `json:"repetition"`
	Callers    int     `json:"callers"`
	Rate       float64 `json:"rate,omitempty"` // calls per second; only in an open loop
	// Blocks is the number of blocks stored when the run started.
	Blocks uint64 `json:"blocks"`
	// ItemsPerAnswer is the mean number of blocks or label sets in a response.
	ItemsPerAnswer float64 `json:"items_per_answer,omitempty"`
	// BytesPerAnswer is the mean encoded size of a response to a block query.
	BytesPerAnswer float64 `json:"bytes_per_answer,omitempty"`
	// CPUSecondsPerAnswer is all CPU time that the target used during the run, divided by the number of responses.
	CPUSecondsPerAnswer float64 `json:"cpu_seconds_per_answer,omitempty"`
	// Digest is the count and the hash of the expected responses.
	Digest string `json:"digest,omitempty"`
	// Beside names the background load during the run. Baseline names the same scenario without that load.
	Beside   string `json:"beside,omitempty"`
	Baseline string `json:"baseline,omitempty"`
	// MayRefuse is set if rejected calls are an expected result of the run, and not an error.
	MayRefuse bool `json:"may_refuse,omitempty"`
	pace.Summary
}

// Step holds the duration of one benchmark step, and the target's resource usage in it.
type Step struct {
	Name   string `json:"name"`
	Target string `json:"target"`
	Blocks uint64 `json:"blocks"`
	// How long the step took.
	Seconds float64 `json:"seconds"`
	// Resident memory at the end of the step, and its peak during the step.
	MemoryBytes     float64 `json:"memory_bytes,omitempty"`
	PeakMemoryBytes float64 `json:"peak_memory_bytes,omitempty"`
	// AnonymousBytes is the part of MemoryBytes that is not mapped from files.
	AnonymousBytes float64 `json:"anonymous_bytes,omitempty"`
	// DiskBytes is the total size of the files in the data directory.
	DiskBytes float64 `json:"disk_bytes,omitempty"`
	// CPUSeconds is the CPU time used during the step.
	CPUSeconds float64           `json:"cpu_seconds,omitempty"`
	Details    map[string]uint64 `json:"details,omitempty"`
}

// NewRun returns r with the summary of a measurement filled in.
func NewRun(r Run, m *pace.Measurement) (Run, error) {
	summary, err := m.Summary()
	r.Summary = summary
	return r, err
}

// Machine describes the machine on which the benchmark ran.
type Machine struct {
	Host        string `json:"host"`
	OS          string `json:"os"`
	Arch        string `json:"arch"`
	CPU         string `json:"cpu"`
	CPUs        int    `json:"cpus"`
	MemoryBytes uint64 `json:"memory_bytes"`
	// Load is the one-minute load average at the start. A high value means that other work disturbed the benchmark.
	Load float64 `json:"load"`
}

// ThisMachine describes the local machine. Values that the OS does not provide stay zero.
func ThisMachine() Machine {
	m := Machine{OS: runtime.GOOS, Arch: runtime.GOARCH, CPUs: runtime.NumCPU()}
	m.Host, _ = os.Hostname()
	m.CPU = procField("/proc/cpuinfo", "model name")
	if kib, err := strconv.ParseUint(strings.TrimSuffix(procField("/proc/meminfo", "MemTotal"), " kB"), 10, 64); err == nil {
		m.MemoryBytes = kib << 10
	}
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		first, _, _ := strings.Cut(string(load), " ")
		m.Load, _ = strconv.ParseFloat(first, 64)
	}
	return m
}

func procField(path, name string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(content)) {
		if key, value, found := strings.Cut(line, ":"); found && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// ErrWrong reports that a run got wrong responses.
var ErrWrong = errors.New("wrong responses")

// Err returns an error if any response was wrong, or if all calls of a run failed. There is one exception: if a run has MayRefuse set,
// the target may reject all of its calls, provided that the target served a call in some other run.
func (f *File) Err() error {
	var faults []error
	for _, r := range f.Runs {
		if r.Wrong > 0 {
			faults = append(faults, fmt.Errorf("%s of %s: %w: %d of %d, for example: %s",
				r.Scenario, r.Target, ErrWrong, r.Wrong, r.Answered, strings.Join(r.WrongExamples[:min(1, len(r.WrongExamples))], "")))
		}
		refused := r.MayRefuse && r.Refused() == r.Failed && slices.ContainsFunc(f.Runs, func(o Run) bool { return o.Target == r.Target && o.Answered > 0 })
		if r.Answered == 0 && r.Failed > 0 && !refused {
			faults = append(faults, fmt.Errorf("%s of %s: all %d calls failed, for example: %s",
				r.Scenario, r.Target, r.Failed, strings.Join(r.ErrorExamples[:min(1, len(r.ErrorExamples))], "")))
		}
	}
	return errors.Join(faults...)
}

// Write writes the result file atomically.
func (f *File) Write(path string) error {
	content, err := json.MarshalIndent(f, "", " ")
	if err != nil {
		return err
	}
	made, err := os.CreateTemp(filepath.Dir(path), ".bench-*")
	if err != nil {
		return err
	}
	_, err = made.Write(append(content, '\n'))
	err = errors.Join(err, made.Chmod(0o644), made.Close())
	if err == nil {
		err = os.Rename(made.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(made.Name()))
	}
	return nil
}

const fileBytesMax = 1 << 30

// Read reads a result file.
func Read(path string) (*File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	f := &File{}
	if err := json.NewDecoder(io.LimitReader(file, fileBytesMax)).Decode(f); err != nil {
		return nil, fmt.Errorf("%s: not a result file of skerry bench: %w", path, err)
	}
	if f.Format != Format {
		return nil, fmt.Errorf("%s: the file has format %d, but this binary reads only format %d", path, f.Format, Format)
	}
	return f, nil
}
