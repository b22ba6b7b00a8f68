// Package nemesis injects faults into a cluster under load: failures of machines, networks, disks and clocks, and actions of
// operators. A seed determines their order.
//
//	deck of all kinds ─► inject ─► hold ─► undo ─► pause ─► next
//	                       └─ sometimes together with a fault of another class,
//	                          or with a range move
//
// The faults leave a majority of each group's disks intact, or else the cluster is recovered from the bucket. So no acknowledged write
// may be lost, and the cluster must work again once all faults are undone.
package nemesis

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Options configure a Nemesis.
type Options struct {
	// Seed determines the order, the targets and the durations of faults. It does not control the timing of the processes, so two runs
	// with one seed are similar but not identical.
	Seed uint64
	// Kinds names the faults to use. If it is empty, all quick faults are used, and with Long the slow ones too.
	Kinds []string
	Long  bool
	// Unavailable, if not nil, is called for each fault that cannot be injected here, and the run does without that fault. If it is nil,
	// New fails instead.
	Unavailable func(error)
	// Upgrade, if not 0, is the time over which all processes change from the cluster's old release to the binary under test.
	Upgrade time.Duration
	// Log, if not nil, receives one line of JSON for each fault.
	Log io.Writer
	// Pause is the mean pause between two faults. The default is 700 ms.
	Pause time.Duration
	// Ahead is the maximum amount by which a fault sets a clock ahead. The default is 30 hours. That is longer than groups remember
	// the blocks that compaction has replaced, so the default tests that a wrong clock cannot make a group forget those blocks.
	Ahead time.Duration
	// Rebalance turns on automatic rebalancing during the faults.
	Rebalance bool
	// Scale repeatedly grows the cluster to use all spare nodes and shrinks it to three nodes, so that the cluster creates and removes
	// groups. Scale requires Rebalance.
	Scale bool
	// Backups is a directory for scheduled backups during the faults. It also turns on scheduled replica comparisons. It requires
	// Rebalance.
	Backups string
	// Bucket is the directory that holds the objects of all blocks. The field is optional, but the fault named "recover" needs it.
	Bucket string
	// BeginRecovery is called before a recovery rolls the index back. The function that it returns is called once the index is
	// complete again. It is needed only with Bucket.
	BeginRecovery func() (end func())
	// JudgeOutage checks the clients' calls while only the given ranges are served. The fault "lost group" needs it.
	JudgeOutage func(ctx context.Context, served []*clusterv1.Range) error
}

// Nemesis injects faults into a cluster. Only Counts, Faults, Missed and Upgrading are safe for concurrent use.
type Nemesis struct {
	cluster       *clustertest.Cluster
	options       Options
	random        *rand.Rand
	begun         time.Time
	enabled, deck []kind
	ids           map[*clustertest.Node]string   // the current members and their node IDs
	pendingStates map[string]clusterv1.NodeState // node state changes that the directory has not accepted yet, by node ID
	scaling       scaling

	mu     sync.Mutex
	counts map[string]int
	faults []string
}

// New returns a Nemesis for a cluster. founders is the number of the cluster's initial nodes.
func New(cluster *clustertest.Cluster, founders int, options Options) (*Nemesis, error) {
	options.Pause = cmp.Or(options.Pause, 700*time.Millisecond)
	options.Ahead = cmp.Or(options.Ahead, 30*time.Hour)
	n := &Nemesis{
		cluster: cluster, options: options, random: rand.New(rand.NewPCG(options.Seed, 1)), begun: time.Now(),
		ids: map[*clustertest.Node]string{}, pendingStates: map[string]clusterv1.NodeState{}, counts: map[string]int{},
		scaling: scaling{since: time.Now()},
	}
	for _, name := range options.Kinds {
		if !slices.ContainsFunc(kinds(), func(k kind) bool { return k.name == name }) {
			return nil, fmt.Errorf("unknown fault %q: want one of %s", name, strings.Join(Kinds(), ", "))
		}
	}
	for _, node := range cluster.Nodes[:founders] {
		n.ids[node] = ""
	}
	for _, k := range n.requested() {
		var err error
		if k.needs != nil {
			err = k.needs(n)
		}
		if err == nil {
			n.enabled = append(n.enabled, k)
			continue
		}
		err = fmt.Errorf("the fault %q is not available: %w", k.name, err)
		if options.Unavailable == nil {
			return nil, err
		}
		options.Unavailable(err)
	}
	if len(n.kinds()) == 0 {
		return nil, errors.New("none of the selected faults can be injected at the start of this run: select more")
	}
	return n, nil
}

// Kinds returns the names of all faults.
func Kinds() []string {
	var names []string
	for _, k := range kinds() {
		names = append(names, k.name)
	}
	return names
}

// Counts returns the number of faults so far, by kind. It has separate counts for faults that had no effect, for example because the
// cluster refused the operation or the fault had no target.
func (n *Nemesis) Counts() map[string]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.counts)
}

// Missed returns the names of the run's faults that have not had an effect yet.
func (n *Nemesis) Missed() (missed []string) {
	counts := n.Counts()
	for _, k := range n.enabled {
		if counts[k.name] == 0 {
			missed = append(missed, k.name)
		}
	}
	return missed
}

// Faults returns the cases in which a node misbehaved and no injected fault explains why.
func (n *Nemesis) Faults() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.faults)
}

func (n *Nemesis) fault(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	n.mu.Lock()
	n.faults = append(n.faults, text)
	n.mu.Unlock()
	n.write(event{Fault: "unexplained", Result: text})
}

// event is a line of the log.
type event struct {
	At     time.Time     `json:"at"`
	Since  string        `json:"since_start"`
	Fault  string        `json:"fault"`
	On     string        `json:"on,omitempty"`
	Hold   time.Duration `json:"hold_ns,omitempty"`
	Result string        `json:"result,omitempty"`
}

func (n *Nemesis) write(e event) {
	if n.options.Log == nil {
		return
	}
	e.At = time.Now().UTC()
	e.Since = e.At.Sub(n.begun).Round(time.Millisecond).String()
	line, err := json.Marshal(e)
	if err == nil {
		_, err = n.options.Log.Write(append(line, '\n'))
	}
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.faults = append(n.faults, "write the log: "+err.Error())
		n.options.Log = nil
	}
}

// Run injects faults until the context ends. When it returns, all faults are undone except the actions of operators. An error means
// that the test tools failed, not the cluster.
func (n *Nemesis) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := errors.Join(n.tend(ctx), n.rebalancing(ctx, true), n.scale(ctx), n.upgrade(ctx)); err != nil {
			return err
		}
		if err := n.strike(ctx, n.draw()); err != nil {
			return err
		}
		retry.Pause(ctx, n.between(n.options.Pause/2, n.options.Pause*3/2))
	}
	return nil
}

// draw returns the next kind of fault from a shuffled deck, so that each kind occurs once before any repeats.
func (n *Nemesis) draw() kind {
	if len(n.deck) == 0 {
		n.deck = n.kinds()
		n.random.Shuffle(len(n.deck), func(i, j int) { n.deck[i], n.deck[j] = n.deck[j], n.deck[i] })
	}
	k := n.deck[0]
	n.deck = n.deck[1:]
	return k
}

// kinds returns the kinds of fault that may be injected now. Clock faults and slow faults are left out during an upgrade: an old
// release has no hook to set its clock, and it reports a damaged replica as one that differs from the others.
func (n *Nemesis) kinds() []kind {
	upgrading := n.Upgrading()
	return slices.DeleteFunc(slices.Clone(n.enabled), func(k kind) bool { return upgrading && (k.long || k.class == clock) })
}

// requested returns the kinds of fault that the options ask for.
func (n *Nemesis) requested() []kind {
	return slices.DeleteFunc(kinds(), func(k kind) bool {
		scales := k.name == "join" || k.name == "decommission" || k.name == "create group"
		switch {
		case len(n.options.Kinds) > 0:
			return !slices.Contains(n.options.Kinds, k.name)
		case n.options.Scale && scales, k.name == Recovering && n.options.Bucket == "":
			return true
		}
		return k.long && !n.options.Long
	})
}

// On average, one fault out of this many is accompanied by a second fault.
const companions = 2

func (n *Nemesis) strike(ctx context.Context, k kind) error {
	if err := n.moveBeside(ctx, k); err != nil {
		return err
	}
	undo, err := n.begin(ctx, k)
	if undo == nil {
		return err
	}
	hold := n.between(k.least, k.most)
	began := time.Now()
	var beside func() error
	if !k.alone && n.random.IntN(companions) == 0 {
		if companion := n.companion(k.class); companion.name != "" {
			beside, err = n.begin(ctx, companion)
		}
	}
	retry.Pause(ctx, hold-time.Since(began))
	if beside != nil {
		err = errors.Join(err, beside())
	}
	err = errors.Join(err, undo())
	n.write(event{Fault: k.name, Result: "over"})
	return err
}

// companion picks a random fault that may overlap with a fault of the given class.
func (n *Nemesis) companion(beside class) kind {
	var all []kind
	for _, k := range n.kinds() {
		if k.class.together(beside) && !k.alone {
			all = append(all, k)
		}
	}
	if len(all) == 0 {
		return kind{}
	}
	return all[n.random.IntN(len(all))]
}

// begin injects a fault and returns its undo function, or nil if the fault had no effect.
func (n *Nemesis) begin(ctx context.Context, k kind) (func() error, error) {
	on, undo, err := k.strike(ctx, n)
	e := event{Fault: k.name, On: on}
	name := k.name
	var nothing *noEffectError
	switch {
	case errors.As(err, &nothing):
		e.Result, err, undo, name = nothing.why, nil, nil, k.name+", to no effect"
	case err != nil:
		e.Result = err.Error()
		err = fmt.Errorf("%s on %s: %w", k.name, on, err)
	case undo == nil:
		undo = func() error { return nil }
	}
	n.count(name)
	n.write(e)
	return undo, err
}

func (n *Nemesis) count(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.counts[name]++
}

// noEffectError explains why a fault had no effect.
type noEffectError struct{ why string }

func (e *noEffectError) Error() string { return e.why }

func nothing(format string, args ...any) error { return &noEffectError{fmt.Sprintf(format, args...)} }

// Heal undoes all remaining faults. Afterwards every member is running, and removed nodes have been cleaned up.
func (n *Nemesis) Heal(ctx context.Context) error {
	n.cluster.Network.Heal()
	for _, node := range n.cluster.Nodes {
		if err := n.repair(node); err != nil {
			return err
		}
	}
	if !n.cluster.Router.Running() {
		if err := n.cluster.StartRouter(); err != nil {
			return err
		}
	}
	return errors.Join(n.tend(ctx), n.rebalancing(ctx, false))
}

// repair undoes the clock and disk faults of a node.
func (n *Nemesis) repair(node *clustertest.Node) error {
	err := node.SetClock(0)
	if node.Disk != nil {
		err = errors.Join(err, node.Disk.Quicken(), node.Disk.Thaw(), node.Disk.Empty())
	}
	return err
}

func (n *Nemesis) between(least, most time.Duration) time.Duration {
	return least + time.Duration(n.random.Int64N(int64(most-least)+1))
}

// members returns the nodes that belong to the cluster, sorted by name.
func (n *Nemesis) members() []*clustertest.Node {
	return slices.SortedFunc(maps.Keys(n.ids), func(a, b *clustertest.Node) int { return cmp.Compare(a.Name, b.Name) })
}

// some returns up to count random members.
func (n *Nemesis) some(count int) []*clustertest.Node {
	all := n.members()
	n.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(count, len(all))]
}

// spare returns a Node that is not currently a member of the cluster, or nil if there is none.
func (n *Nemesis) spare() *clustertest.Node {
	for _, node := range n.cluster.Nodes {
		if _, member := n.ids[node]; !member {
			return node
		}
	}
	return nil
}

func names(nodes []*clustertest.Node) string { return strings.Join(hosts(nodes), ",") }

func hosts(nodes []*clustertest.Node) []string {
	var list []string
	for _, node := range nodes {
		list = append(list, node.Name)
	}
	return list
}
