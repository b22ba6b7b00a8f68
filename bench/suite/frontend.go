package suite

import (
	"time"

	"github.com/skerrydb/skerry/bench/scenario"
)

// liveAddRate is the number of segments that the Live step adds per second.
const liveAddRate = 100

// Deployment returns the suite's steps for a workload that models a running deployment. The argument says whether the suite starts the
// target itself. The Live step comes last, so that all targets have the same blocks in the other steps.
func Deployment(own bool) []string {
	if own {
		return []string{Load, Frontend, First, Live}
	}
	return []string{Load, Frontend, Live}
}

func (b *bed) frontend() (map[string]uint64, error) {
	return nil, b.repeatFrontend(b.Size.Repetitions, scenario.FrontendOptions{Kinds: scenario.FrontendKinds()})
}

func (b *bed) live() (map[string]uint64, error) {
	b.compacted = true
	return nil, b.repeatFrontend(b.Size.Repetitions, scenario.FrontendOptions{Kinds: scenario.FrontendKinds(), AddRate: liveAddRate})
}

func (b *bed) first() (map[string]uint64, error) {
	return nil, b.repeatFrontend(b.Size.Rounds, scenario.FrontendOptions{Kinds: []string{scenario.FrontendFirst}, Restart: func() error {
		if err := b.cluster.Kill(); err != nil {
			return err
		}
		_, err := b.start()
		return err
	}})
}

func (b *bed) repeatFrontend(repetitions int, o scenario.FrontendOptions) error {
	// A short run gets fewer distinct queries, because calculating their expected responses would otherwise take longer than the run.
	o.Queries, o.Pace, o.CPU = int(min(1000, 1+b.Size.Duration/(5*time.Millisecond))), b.paced(1), b.cpuSeconds
	for o.Repetition = 0; o.Repetition < repetitions; o.Repetition++ {
		runs, err := b.session.Frontend(b.ctx, o)
		for _, run := range runs {
			run.Target, run.Repetition = b.Target, o.Repetition
			b.runs = append(b.runs, run)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// cpuSeconds returns the CPU time that the target's processes have used, or 0 if they are unknown.
func (b *bed) cpuSeconds() (total float64) {
	if b.cluster != nil {
		for _, seconds := range b.cluster.CPU() {
			total += seconds
		}
	} else if b.TargetCPU != nil {
		total = b.TargetCPU()
	}
	return total
}
