package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/bench/usage"
)

// bed is the test bed of a suite: the target and the results collected so far.
type bed struct {
	Options
	ctx        context.Context
	g          *generate.Generator
	cluster    *local.Cluster // nil if the suite did not start the target
	usageMeter usageMeter     // nil if the target's resource usage cannot be observed
	conns      []*grpc.ClientConn
	session    *scenario.Session

	runs      []result.Run
	steps     []result.Step
	compacted bool
}

// usageMeter reports a target's resource usage on this machine.
type usageMeter interface {
	Usage() (usage.Usage, error)
	// CPU returns CPU seconds by process ID.
	CPU() map[int]float64
	ResetPeak()
}

// connect connects to the addresses, and creates the session or switches it to the new connections.
func (b *bed) connect(addresses []string) error {
	b.hangUp()
	var all []grpc.ClientConnInterface
	for _, address := range addresses {
		conn, err := b.Dial(address)
		if err != nil {
			return err
		}
		b.conns = append(b.conns, conn)
		all = append(all, conn)
	}
	if b.session != nil {
		b.session.Use(all)
		return nil
	}
	var err error
	b.session, err = scenario.New(b.g, all, b.Timeout, b.Added)
	return err
}

// attach connects to a running target. Unless all steps only read, it refuses a target with real data.
func (b *bed) attach() error {
	if err := b.connect(b.Addresses); err != nil {
		return err
	}
	if !slices.ContainsFunc(b.Steps, func(step string) bool { return step != Ask && step != Frontend }) {
		return nil
	}
	return b.session.CheckDisposable(b.ctx)
}

func (b *bed) hangUp() {
	for _, conn := range b.conns {
		_ = conn.Close()
	}
	b.conns = nil
}

func (b *bed) say(what string) {
	if b.Step != nil {
		b.Step(what)
	}
}

// step runs a function as one benchmark step, and records its duration and the target's resource usage.
func (b *bed) step(name string, do func() (map[string]uint64, error)) error {
	b.say(name)
	var cpu map[int]float64
	if b.usageMeter != nil {
		b.usageMeter.ResetPeak()
		cpu = b.usageMeter.CPU()
	}
	before := uint64(0)
	if b.session != nil {
		before = b.session.Added()
	}
	began := time.Now()
	details, err := do()
	step := result.Step{Name: name, Target: b.Target, Seconds: time.Since(began).Seconds(), Details: details}
	if b.session != nil {
		step.Blocks = b.session.Added()
	}
	if err == nil && b.usageMeter != nil {
		after, failed := b.usageMeter.Usage()
		if failed != nil {
			return failed
		}
		step.MemoryBytes, step.PeakMemoryBytes, step.DiskBytes, step.CPUSeconds = after.Memory, after.Peak, after.Disk, after.CPU
		// Subtract the CPU time that each process had used before the step. A process that started during the step had used none.
		for pid := range b.usageMeter.CPU() {
			step.CPUSeconds -= cpu[pid]
		}
		if added := step.Blocks - before; added > 0 && b.cluster != nil && (name == Load || name == Write) {
			step.Details = map[string]uint64{"cpu_us_per_add": uint64(1e6 * step.CPUSeconds / float64(added))}
		}
	}
	b.steps = append(b.steps, step)
	return err
}

// rounds runs a function as Size.Rounds numbered steps.
func (b *bed) rounds(name string, do func(round int) (map[string]uint64, error)) error {
	for round := range b.Size.Rounds {
		err := b.step(fmt.Sprintf("%s %d", name, round+1), func() (map[string]uint64, error) { return do(round) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *bed) paced(callers int) pace.Options {
	return pace.Options{Callers: callers, Duration: b.Size.Duration, Progress: b.Progress, ProgressEach: time.Second}
}

func (b *bed) note(r result.Run, m *pace.Measurement, err error) error {
	if m == nil {
		return err
	}
	r.Target = b.Target
	made, failed := result.NewRun(r, m)
	b.runs = append(b.runs, made)
	return errors.Join(err, failed)
}
