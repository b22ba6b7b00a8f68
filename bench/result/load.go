package result

import (
	"fmt"
	"time"
)

// AddTimeout is how long Pyroscope's segment-writers wait for an add.
const AddTimeout = 2 * time.Second

const (
	// A backlog grows if compaction falls behind by more than lagGrowthMax of the time that passes. A lag of up to
	// idleLag seconds says nothing, because a job takes up to three polls even on an idle server.
	lagGrowthMax, idleLag = 0.05, 2
	// busyShare is the use from which CPUs count as full.
	busyShare = 0.85
	// othersMax is the part of a full machine's work from which other processes, such as a waiting target, may explain a miss.
	othersMax = 0.05
)

// Load is how a target has coped with one rate of segments.
type Load struct {
	Target  string  `json:"target"`
	Rate    float64 `json:"rate"`
	Seconds float64 `json:"seconds"`
	// ResultRate is the number of blocks per second that compaction has made.
	ResultRate float64 `json:"results_per_second"`
	// SegmentCPUSeconds is the target's CPU time until the backlog was drained, divided by the segments.
	SegmentCPUSeconds float64 `json:"segment_cpu_seconds"`
	// OutageSeconds is how long the workers stayed away at the start. ClearedSeconds is how long they then took to
	// clear the backlog while the load went on, or 0 if they did not. After a surge, it counts from the surge's end.
	OutageSeconds  float64 `json:"outage_seconds,omitempty"`
	ClearedSeconds float64 `json:"cleared_seconds,omitempty"`
	Surge          *Surge  `json:"surge,omitempty"`
	// These are latencies in milliseconds.
	AddP50  float64 `json:"add_p50_ms"`
	AddMax  float64 `json:"add_max_ms"`
	PageP50 float64 `json:"page_p50_ms"`
	// Failed counts the calls that failed or got a wrong response. FailedAdds are among them. Unsent counts the calls
	// that the benchmark itself could not start in time.
	FailedAdds uint64       `json:"failed_adds"`
	Unsent     uint64       `json:"unsent"`
	Failed     uint64       `json:"failed"`
	Levels     [3]LevelLoad `json:"levels"`
	// These are the CPUs that the target, the benchmark and its whole machine used, and those that the benchmark may use.
	TargetCPUs  float64 `json:"target_cpus"`
	ClientCPUs  float64 `json:"client_cpus"`
	MachineCPUs float64 `json:"machine_cpus"`
	UsableCPUs  float64 `json:"usable_cpus"`
	// Missed says why the rate does not count. It is empty if the target has kept up.
	Missed string `json:"missed,omitempty"`
}

// Surge is a higher rate at the start of a Load, and what failed after it.
type Surge struct {
	Rate    float64 `json:"rate"`
	Seconds float64 `json:"seconds"`
	// These count the calls that started after the surge. PagesFailedSeconds is when the last failed page load did.
	FailedAdds         uint64  `json:"failed_adds_after"`
	FailedPages        uint64  `json:"failed_pages_after"`
	PagesFailedSeconds float64 `json:"pages_failed_seconds"`
}

// LevelLoad describes the compaction of one level during a Load.
type LevelLoad struct {
	Jobs uint64 `json:"jobs"`
	// Lag is the mean age in seconds of the oldest full job that was not done, in each third of the load.
	Lag [3]float64 `json:"lag_seconds"`
}

// Judge takes the figures of a load's runs, and sets Missed.
func (l *Load) Judge(adds, polls, pages Run) {
	l.AddP50 = float64(adds.Latency.At(0.5)) / 1000
	l.AddMax = float64(adds.Latency.At(1)) / 1000
	l.PageP50 = float64(pages.Latency.At(0.5)) / 1000
	for _, r := range []Run{adds, polls, pages} {
		l.Failed += r.Failed + r.Wrong
		l.Unsent += r.Unsent
	}
	l.FailedAdds = adds.Failed
	for level, of := range l.Levels {
		if l.OutageSeconds == 0 && l.Surge == nil && of.Lag[2] > idleLag && of.Lag[2]-of.Lag[0] > lagGrowthMax*l.Seconds*2/3 {
			l.Missed = fmt.Sprintf("the backlog of level %d grows", level)
			break
		}
	}
	if (l.OutageSeconds > 0 || l.Surge != nil) && l.ClearedSeconds == 0 {
		l.Missed = "the backlog outlasted the load"
	}
	switch {
	case l.FailedAdds > 0:
		l.Missed = fmt.Sprintf("%d of %d writes failed", l.FailedAdds, adds.Answered+adds.Failed)
	case l.AddMax > float64(AddTimeout.Milliseconds()):
		l.Missed = fmt.Sprintf("an add took %.1f s", l.AddMax/1000)
	case l.Failed > 0:
		l.Missed = fmt.Sprintf("%d calls failed", l.Failed)
	case l.Unsent > 0:
		l.Missed = fmt.Sprintf("%d calls were never sent", l.Unsent)
	}
}

// Verdict says whether the target has kept up, and why not.
func (l Load) Verdict() string {
	full := l.MachineCPUs >= busyShare*l.UsableCPUs
	others := l.MachineCPUs - l.TargetCPUs - l.ClientCPUs
	switch {
	case l.Surge != nil:
		return l.recovery()
	case l.Missed == "" && l.OutageSeconds > 0:
		return fmt.Sprintf("cleared the backlog in %.0f s", l.ClearedSeconds)
	case l.OutageSeconds > 0 && l.ClearedSeconds > 0:
		return fmt.Sprintf("cleared the backlog in %.0f s, but %s", l.ClearedSeconds, l.Missed)
	case l.Missed == "":
		return "kept up"
	case l.ClientCPUs >= busyShare*l.UsableCPUs, full && l.ClientCPUs > l.MachineCPUs/2:
		return l.Missed + "; the client was the limit"
	case full && l.TargetCPUs > 0 && others > othersMax*l.MachineCPUs:
		return fmt.Sprintf("%s; other processes took %.2f CPUs", l.Missed, others)
	}
	return l.Missed
}

// recovery describes what followed a surge.
func (l Load) recovery() string {
	text := "the backlog outlasted the load"
	if l.ClearedSeconds > 0 {
		text = fmt.Sprintf("cleared the backlog in %.0f s", l.ClearedSeconds)
	}
	text += fmt.Sprintf("; after the surge %d writes failed, and %d page loads", l.Surge.FailedAdds, l.Surge.FailedPages)
	if l.Surge.FailedPages > 0 {
		text += fmt.Sprintf(", the last at %.0f s", l.Surge.PagesFailedSeconds)
	}
	return text
}

// HighestLoad returns the highest rate that a target has kept up with, or 0, and the number of higher rates that it missed.
func (f *File) HighestLoad(target string) (rate float64, misses int) {
	for _, l := range f.Loads {
		if l.Target != target {
			continue
		}
		misses++
		if l.Missed == "" {
			rate = l.Rate
			misses = 0
		}
	}
	return rate, misses
}
