package bench

import (
	"context"
	"flag"
	"net"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
)

// benchMixed measures what questions do to others: those call alone first, and then beside the questions.
type benchMixed struct {
	*benchRun
	readers, writers     orElse[int]
	small, slow          int
	slowRate             int
	writeRate, smallRate float64
	alone                orElse[time.Duration]
}

// orElse is a flag that follows another one unless it is given.
type orElse[T any] struct {
	parse func(string) (T, error)
	text  string
	value T
}

func (o *orElse[T]) String() string { return o.text }

func (o *orElse[T]) Set(text string) (err error) {
	o.text = text
	o.value, err = o.parse(text)
	return err
}

func (o *orElse[T]) or(other T) T {
	if o.text == "" {
		return other
	}
	return o.value
}

// What small questions ask.
const benchSmallKind = "tenant-1h-service"

func benchMixedCommand() cli.Command {
	f := &benchMixed{benchRun: &benchRun{name: "mixed"}}
	f.validate = f.checkMixed
	return f.command("measure what questions for blocks do to adds and to small questions", `First -writers add and -small ask alone, then -readers ask beside them: the ratios tell
what that does to the others. Without -kind readers ask tenant-1h-service, too.
`, f.declareMixed, f.measure)
}

func (f *benchMixed) declareMixed(set *flag.FlagSet) {
	f.kindFlag(set)
	f.readers.parse, f.writers.parse, f.alone.parse = strconv.Atoi, strconv.Atoi, time.ParseDuration
	set.Var(&f.readers, "readers", "`N` callers that ask what -kind says, -rate is theirs; default as many as -callers")
	set.Var(&f.writers, "writers", "`N` callers that add; default as many as -callers")
	set.Float64Var(&f.writeRate, "write-rate", 0, "`N` adds a second (open loop); 0 for as many as -writers can")
	set.IntVar(&f.small, "small", 0, "`N` callers that ask "+benchSmallKind)
	set.Float64Var(&f.smallRate, "small-rate", 0, "`N` small questions a second (open loop); 0 for as many as -small can")
	set.IntVar(&f.slow, "slow", 0, "`N` callers that ask what -kind says, too, and take the answer at -slow-rate: the server has to keep it meanwhile")
	set.IntVar(&f.slowRate, "slow-rate", 1<<20, "`BYTES` a second that each of -slow takes; -timeout must leave time for an answer")
	set.Var(&f.alone, "alone", "`DURATION` how long writers and small questions are measured without readers first; 0 to leave it out; default as long as -duration")
}

func (f *benchMixed) checkMixed() error {
	readers, writers := f.readers.or(f.callers), f.writers.or(f.callers)
	if min(readers, writers, f.small, f.slow) < 0 || readers+f.slow == 0 {
		return flags.Usagef("-readers is %d, -slow %d, -writers %d, -small %d: want 0 or more, and not 0 for both of the first", readers, f.slow, writers, f.small)
	}
	if f.slowRate < 1 {
		return flags.Usagef("-slow-rate is %d: want 1 or more", f.slowRate)
	}
	if alone := f.alone.or(f.duration); alone < 0 {
		return flags.Usagef("-alone is %s: want 0 or more", alone)
	}
	for _, o := range []pace.Options{f.group(max(1, writers), f.writeRate), f.group(max(1, f.small), f.smallRate), f.group(max(1, readers), f.rate), f.group(max(1, f.slow), 0)} {
		if err := o.Validate(); err != nil {
			return flags.Usage(err)
		}
	}
	return nil
}

func (f *benchMixed) group(callers int, rate float64) pace.Options {
	o := f.paced(nil)
	o.Callers, o.Rate, o.Pause = callers, rate, 100*time.Millisecond
	return o
}

// benchGroup is a group, and the name of its runs.
type benchGroup struct {
	name string
	// Whether others are what is measured, and this is what disturbs them.
	disturbs bool
	scenario.Group
}

func (f *benchMixed) measure(ctx context.Context, m *benchMeasured) error {
	if len(m.kinds) == 0 {
		m.kinds = flags.List{benchSmallKind}
	}
	kinds, err := m.chosen(false)
	if err != nil {
		return err
	}
	all := scenario.Kinds(m.g)
	small := all[slices.IndexFunc(all, func(k scenario.Kind) bool { return k.Name == benchSmallKind })]
	if err := m.session.Prepare(ctx, append(kinds[:len(kinds):len(kinds)], small)...); err != nil {
		return err
	}
	groups, hangUp, err := f.groups(m.target.Addresses, &small)
	if err != nil {
		return err
	}
	defer hangUp()
	others := slices.DeleteFunc(slices.Clone(groups), func(g benchGroup) bool { return g.disturbs })
	if alone := f.alone.or(f.duration); alone > 0 && len(others) > 0 {
		if err := f.together(ctx, m, others, nil, alone); err != nil {
			return err
		}
	}
	for _, kind := range kinds {
		if err := f.together(ctx, m, groups, &kind, f.duration); err != nil {
			return err
		}
	}
	return nil
}

// groups are those with callers. As in life, each has connections of its own: what questions disturb is the server, not a
// connection. What readers ask is still to be said.
func (f *benchMixed) groups(addresses []string, small *scenario.Kind) (groups []benchGroup, hangUp func(), err error) {
	var hangUps []func()
	hangUp = func() {
		for _, one := range hangUps {
			one()
		}
	}
	slow := slices.Repeat(addresses, (f.slow+len(addresses)-1)/len(addresses))[:f.slow]
	for _, group := range []struct {
		name      string
		disturbs  bool
		kind      *scenario.Kind
		options   pace.Options
		addresses []string
		dial      []grpc.DialOption
	}{
		{"", true, nil, f.group(f.readers.or(f.callers), f.rate), addresses, nil},
		{"slow ", true, nil, f.group(f.slow, 0), slow, slowly(f.slowRate)},
		{"write", false, nil, f.group(f.writers.or(f.callers), f.writeRate), nil, nil}, // the session's
		{"small", false, small, f.group(f.small, f.smallRate), addresses, nil},
	} {
		if group.options.Callers == 0 {
			continue
		}
		conns, hangUpOne, err := f.dialAll(group.addresses, group.dial...)
		if err != nil {
			hangUp()
			return nil, nil, err
		}
		hangUps = append(hangUps, hangUpOne)
		groups = append(groups, benchGroup{group.name, group.disturbs, scenario.Group{Kind: group.kind, Conns: conns, Options: group.options}})
	}
	return groups, hangUp, nil
}

// together measures groups at the same time. Readers ask a kind of question; without one there are none.
func (f *benchMixed) together(ctx context.Context, m *benchMeasured, groups []benchGroup, asked *scenario.Kind, length time.Duration) error {
	blocks, step := m.session.Added(), "alone"
	if asked != nil {
		step = "mixed " + asked.Name
	}
	all, runs := make([]scenario.Group, len(groups)), make([]result.Run, len(groups))
	for i, group := range groups {
		run := result.Run{Scenario: "alone " + group.name, Callers: group.Callers, Rate: group.Rate, Blocks: blocks, MayRefuse: true}
		switch {
		case group.disturbs:
			group.Kind, run.Scenario = asked, "mixed "+group.name+asked.Name
		case asked != nil:
			run.Scenario, run.Beside, run.Baseline = "mixed "+group.name, asked.Name, run.Scenario
		}
		group.Duration = length
		all[i], runs[i] = group.Group, run
	}
	all[0].Progress = m.progress
	watched := f.pids.watch(result.Step{Name: step, Target: m.target.Name, Blocks: blocks})
	done, err := m.session.Together(ctx, all)
	if took := watched(); f.pids.has(m.target.Name) {
		m.noteStep(took)
	}
	for i, d := range done {
		if all[i].Kind != nil && d.Measurement != nil {
			runs[i].Digest, runs[i].ItemsPerAnswer, runs[i].BytesPerAnswer = d.Expected.String(), d.PerAnswer(d.Measurement), d.BytesPerAnswer(d.Measurement)
		}
		err = m.note(runs[i], d.Measurement, err)
	}
	return err
}

// The least that gRPC takes: a server can send no more than that ahead of the reader.
const slowWindowBytes = 64 << 10

// slowly are options of a connection that takes so many bytes a second.
func slowly(rate int) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithInitialWindowSize(slowWindowBytes), grpc.WithInitialConnWindowSize(slowWindowBytes), grpc.WithReadBufferSize(0),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return &slowConn{Conn: conn, rate: rate}, nil
		}),
	}
}

// slowConn reads no faster than a rate. As of any connection of gRPC's, only one goroutine reads.
type slowConn struct {
	net.Conn
	rate int // bytes a second
	free time.Time
}

// Read waits until what was read earlier has had its time.
func (c *slowConn) Read(into []byte) (int, error) {
	time.Sleep(time.Until(c.free))
	// Small pieces keep the rate even, and waits short.
	n, err := c.Conn.Read(into[:min(len(into), max(1, c.rate/50))])
	// Waits last a little too long, which is made up for; what was not read in longer breaks is not.
	if earliest := time.Now().Add(-100 * time.Millisecond); c.free.Before(earliest) {
		c.free = earliest
	}
	c.free = c.free.Add(time.Duration(n) * time.Second / time.Duration(c.rate))
	return n, err
}
