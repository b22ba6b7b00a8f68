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
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// benchMixed measures how a background load of queries affects AddBlock calls and small queries. Those calls and queries are
// measured twice: first without the background load, and then with it.
type benchMixed struct {
	*benchRun
	readers, writers     orElse[int]
	small, slow          int
	slowRate             int
	writeRate, smallRate float64
	alone                orElse[time.Duration]
}

// orElse is a flag whose default is the value of another flag.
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

// benchSmallKind is the kind of query that counts as small.
const benchSmallKind = "tenant-1h-service"

func benchMixedCommand() cli.Command {
	f := &benchMixed{benchRun: &benchRun{name: "mixed"}}
	f.validate = f.checkMixed
	return f.command("measure how block queries affect writes and small queries",
		`First the -writers and -small callers run alone, and then together with the -readers. The ratios
show the readers' effect on the others. Without -kind, the readers also send queries of the kind
tenant-1h-service.
`, f.declareMixed, f.measure)
}

func (f *benchMixed) declareMixed(set *flag.FlagSet) {
	f.kindFlag(set)
	f.readers.parse, f.writers.parse, f.alone.parse = strconv.Atoi, strconv.Atoi, timearg.ParseDuration
	set.Var(&f.readers, "readers", "`N` callers that send the queries selected by -kind, at the rate set by -rate; default is -callers")
	set.Var(&f.writers, "writers", "`N` callers that add blocks; default is -callers")
	set.Float64Var(&f.writeRate, "write-rate", 0, "`N` blocks added per second (open loop); 0 for as fast as possible")
	set.IntVar(&f.small, "small", 0, "`N` callers that send small queries: "+benchSmallKind)
	set.Float64Var(&f.smallRate, "small-rate", 0, "`N` small queries per second (open loop); 0 for as fast as possible")
	set.IntVar(&f.slow, "slow", 0, "`N` extra readers that receive responses at -slow-rate, so that the server must buffer the responses")
	set.IntVar(&f.slowRate, "slow-rate", 1<<20, "`BYTES` read rate of each -slow caller, per second; -timeout must be long enough for a whole response")
	set.Var(&f.alone, "alone", "`DURATION` length of the baseline phase without readers; 0 to skip it; default is -duration")
}

func (f *benchMixed) checkMixed() error {
	readers, writers := f.readers.or(f.callers), f.writers.or(f.callers)
	if min(readers, writers, f.small, f.slow) < 0 || readers+f.slow == 0 {
		return flags.Usagef("-readers is %d, -slow %d, -writers %d, -small %d: none may be negative, and -readers or -slow must be above 0",
			readers, f.slow, writers, f.small)
	}
	f.readOnly = writers == 0
	if f.slowRate < 1 {
		return flags.Usagef("-slow-rate is %d: want 1 or more", f.slowRate)
	}
	if alone := f.alone.or(f.duration); alone < 0 {
		return flags.Usagef("-alone is %s: want 0 or more", alone)
	}
	for _, o := range []pace.Options{
		f.group(max(1, writers), f.writeRate), f.group(max(1, f.small), f.smallRate), f.group(max(1, readers), f.rate), f.group(max(1, f.slow), 0),
	} {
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

// benchGroup is a group of callers. Its name labels its runs in the results.
type benchGroup struct {
	name string
	// disturbs marks the background load, whose effect on the other groups is measured.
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

// groups returns the groups of callers, omitting groups without callers. As in production, each group has its own connections, so
// the groups compete only inside the server. For the group of readers, the kind of query is not set here but later.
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
		{"write", false, nil, f.group(f.writers.or(f.callers), f.writeRate), nil, nil}, // uses the session's connections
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

// together measures the groups of callers concurrently. The parameter "asked" is the kind of query that the readers (the background
// load) send. It is nil in the baseline phase, which has no readers.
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

// slowWindowBytes is the smallest flow-control window that gRPC accepts. The server can send at most this much ahead of the reader.
const slowWindowBytes = 64 << 10

// slowly returns dial options for a connection that reads at most rate bytes per second.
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

// slowConn limits the read rate of a connection. It needs no lock, because gRPC reads a connection from one goroutine.
type slowConn struct {
	net.Conn
	rate int // bytes per second
	free time.Time
}

// Read first sleeps until the rate allows more data.
func (c *slowConn) Read(into []byte) (int, error) {
	time.Sleep(time.Until(c.free))
	// Small reads keep the rate even and the sleeps short.
	n, err := c.Conn.Read(into[:min(len(into), max(1, c.rate/50))])
	// A sleep takes longer than requested, so let the reader catch up on up to 100 ms of lost time. The cap keeps a long idle period
	// from allowing a large burst.
	if earliest := time.Now().Add(-100 * time.Millisecond); c.free.Before(earliest) {
		c.free = earliest
	}
	c.free = c.free.Add(time.Duration(n) * time.Second / time.Duration(c.rate))
	return n, err
}
