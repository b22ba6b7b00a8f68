package e2e

import (
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// load adds blocks through the Kubernetes service, by running skerry bench write in a loop.
type load struct {
	*namespace
	ended   atomic.Bool
	running sync.WaitGroup

	mu sync.Mutex
	// runs is the sequence number of the latest skerry bench write run. That run's result file records which blocks are stored.
	runs, added int
	faults      []error
}

func (n *namespace) startLoad() *load {
	l := &load{namespace: n}
	n.must(l.bench("load", "-blocks=2000", "-days=0.1", "-out", l.file(0)))
	l.resume()
	n.Cleanup(l.stop)
	return l
}

func (l *load) resume() {
	l.ended.Store(false)
	l.running.Go(func() {
		for !l.ended.Load() {
			l.write()
		}
	})
}

func (l *load) file(run int) string { return fmt.Sprintf("/work/%d.json", run) }

func (l *load) bench(args ...string) (string, error) {
	return l.try("", "kubectl", append([]string{"exec", "client", "--", "skerry", "bench", args[0], "-addr=skerry:9095"}, args[1:]...)...)
}

func (l *load) write() {
	out, err := l.bench("write", "-rate=20", "-duration=8s", "-o=json", "-data", l.file(l.runs), "-out", l.file(l.runs+1))
	var result struct {
		Runs []struct{ Answered, Failed int }
	}
	if err == nil {
		err = json.Unmarshal([]byte(out), &result)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || len(result.Runs) != 1 {
		l.faults = append(l.faults, fmt.Errorf("%s: the load has ended: %w", time.Now().Format(time.TimeOnly), err))
		l.ended.Store(true)
		return
	}
	l.runs, l.added = l.runs+1, l.added+result.Runs[0].Answered
	if result.Runs[0].Failed > 0 {
		l.faults = append(l.faults, fmt.Errorf("%s: %d adds have failed: %s", time.Now().Format(time.TimeOnly), result.Runs[0].Failed, out))
	}
}

// step runs a part of the test, during which no add may fail.
func (l *load) step(name string, work func()) {
	l.Helper()
	began := time.Now()
	work()
	took := time.Since(began).Round(time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Logf("%s: %s, %d adds so far", name, took, l.added)
	for _, fault := range l.faults {
		l.Errorf("%s: %v", name, fault)
	}
	l.faults = nil
}

// awaitRun waits until one more run of skerry bench write has both started and finished.
func (l *load) awaitRun() {
	runs := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.runs
	}
	before := runs()
	l.await("a run of the load", func() bool { return runs() >= before+2 || l.ended.Load() })
}

func (l *load) stop() {
	l.ended.Store(true)
	l.running.Wait()
}

// check compacts all blocks, and compares the bytes of each tenant and service with the data that was added. A missing or duplicated
// block would change these totals.
func (l *load) check(flags ...string) {
	l.Helper()
	l.step("check", func() {
		l.stop()
		l.must(l.bench(append([]string{"poll", "-quiet=3s", "-callers=2", "-data", l.file(l.runs)}, flags...)...))
	})
}
