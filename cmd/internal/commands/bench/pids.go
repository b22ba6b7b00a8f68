package bench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/internal/cgroup"
)

// benchPids is the value of -pid: local process IDs by target name. The name may be empty if there is only one target.
type benchPids map[string][]int

func (p benchPids) String() string { return "" }

func (p benchPids) Set(text string) error {
	name, list, named := strings.Cut(text, "=")
	if !named {
		name, list = "", text
	}
	for word := range strings.SplitSeq(list, ",") {
		pid, err := strconv.Atoi(word)
		if err != nil || pid < 1 {
			return fmt.Errorf("%q: want [NAME=]PID[,PID...]", text)
		}
		p[name] = append(p[name], pid)
	}
	return nil
}

// check verifies that each process exists and belongs to a target.
func (p benchPids) check(targets benchTargets) error {
	known := map[string]bool{"": len(targets) < 2}
	for _, target := range targets {
		known[target.name] = true
	}
	for name, pids := range p {
		if !known[name] {
			return flags.Usagef("-pid names the unknown target %q: want the name of a -target", name)
		}
		for _, pid := range pids {
			if took(pid).Memory == 0 {
				return flags.Usagef("-pid is %d: there is no such process, or its resource usage cannot be read", pid)
			}
		}
	}
	return nil
}

func took(pid int) usage.Usage {
	u, _ := usage.Measure(pid, "") // Measure can fail only if it is given a directory to measure
	return u
}

// has reports whether -pid names any process of the target.
func (p benchPids) has(target string) bool { return len(p[target])+len(p[""]) > 0 }

// cpu returns a function that reads the CPU seconds of the target's processes.
func (p benchPids) cpu(target string) func() float64 {
	return func() (seconds float64) {
		for _, pid := range slices.Concat(p[target], p[""]) {
			seconds += usage.CPUSeconds(pid)
		}
		return seconds
	}
}

// limit gives each of the target's processes a CPU quota, unless that is 0.
func (p benchPids) limit(target string, cpus float64) (lift func() error, err error) {
	if cpus != 0 && !p.has(target) {
		return nil, flags.Usagef("-cpu-per-node needs a -pid for each target")
	}
	var quotas cgroup.Quotas
	if err := quotas.Limit(slices.Concat(p[target], p[""]), cpus); err != nil {
		return nil, errors.Join(err, quotas.Lift())
	}
	return quotas.Lift, nil
}

// watch starts measuring a step. The returned function ends the step, and fills in the resource usage of the target's processes if
// they are known.
func (p benchPids) watch(step result.Step) (done func() *result.Step) {
	pids := slices.Concat(p[step.Target], p[""])
	began, measurer, machine := time.Now(), usage.CPUSeconds(os.Getpid()), usage.MachineCPUSeconds()
	for _, pid := range pids {
		usage.ResetPeak(pid)
		step.CPUSeconds -= usage.CPUSeconds(pid)
	}
	return func() *result.Step {
		step.Seconds, step.Details = time.Since(began).Seconds(), map[string]uint64{}
		if len(pids) == 0 {
			return &step
		}
		for _, pid := range pids {
			now := took(pid)
			step.MemoryBytes += now.Memory
			step.AnonymousBytes += now.Anonymous
			step.PeakMemoryBytes += now.Peak
			step.CPUSeconds += now.CPU
		}
		// Also record the CPU time of the benchmark and of other processes, because it was not available to the server.
		measurer = usage.CPUSeconds(os.Getpid()) - measurer
		others := max(0, usage.MachineCPUSeconds()-machine-measurer-step.CPUSeconds)
		step.Details["measurer_cpu_ms"], step.Details["others_cpu_ms"] = uint64(1000*measurer), uint64(1000*others)
		return &step
	}
}
