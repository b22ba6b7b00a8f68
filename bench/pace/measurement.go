package pace

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// Latencies are recorded in microseconds, with three significant digits.
	latencyMax = int64(time.Hour / time.Microsecond)
	digits     = 3
	// examplesMax limits the number of wrong responses and of errors that are kept as examples.
	examplesMax = 10
	// pointsMax limits the length of a time series. Beyond it, adjacent points are merged.
	pointsMax = 600
)

// Measurement holds the counts and latencies of the calls of one run.
type Measurement struct {
	mu sync.Mutex
	// The first histogram measures each call from its scheduled start. The second measures from the actual start, and exists only in
	// an open loop (a run at a fixed rate). Both cover calls that succeeded or timed out. Rejected calls are left out, because they
	// return quickly. The first histogram also covers calls that were dropped unsent, and records how overdue they were.
	latency, service *hdrhistogram.Histogram
	elapsed          time.Duration
	answered         uint64
	// errors holds the durations of failed calls, by gRPC code.
	errors          map[string]*hdrhistogram.Histogram
	failed          uint64
	notSent, wrongs uint64
	wrongExamples   []string
	errorExamples   []string
	series          series
}

func newMeasurement(open bool) *Measurement {
	m := &Measurement{latency: hdrhistogram.New(1, latencyMax, digits), errors: map[string]*hdrhistogram.Histogram{}, series: series{interval: time.Second}}
	if open {
		m.service = hdrhistogram.New(1, latencyMax, digits)
	}
	return m
}

func micros(d time.Duration) int64 {
	return min(max(1, int64(d/time.Microsecond)), latencyMax)
}

func (m *Measurement) record(at, latency, service time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	code := status.Code(err)
	if err == nil || code == codes.DeadlineExceeded {
		_ = m.latency.RecordValue(micros(latency)) // cannot fail: micros clamps the value
		if m.service != nil {
			_ = m.service.RecordValue(micros(service))
		}
	}
	m.series.add(at, latency, err != nil)
	if err == nil {
		m.answered++
		return
	}
	m.failed++
	_ = m.errorLatency(code.String()).RecordValue(micros(service)) // cannot fail: micros clamps the value
	if len(m.errorExamples) < examplesMax {
		m.errorExamples = append(m.errorExamples, err.Error())
	}
}

// unsent counts a call that was dropped because it could not start in time.
func (m *Measurement) unsent(late time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.notSent++
	_ = m.latency.RecordValue(micros(late)) // cannot fail: micros clamps the value
}

func (m *Measurement) wrong(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wrongs++
	if len(m.wrongExamples) < examplesMax {
		m.wrongExamples = append(m.wrongExamples, err.Error())
	}
}

func (m *Measurement) end(elapsed time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.elapsed = elapsed
}

// Answered returns the number of successful calls.
func (m *Measurement) Answered() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.answered
}

func (m *Measurement) progress(elapsed time.Duration) Progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Progress{Elapsed: elapsed, Answered: m.answered, Failed: m.failed, Wrong: m.wrongs, Unsent: m.notSent}
}

// Point is one interval of a time series.
type Point struct {
	Answered uint64 `json:"answered"`
	Failed   uint64 `json:"failed,omitempty"`
	// MaxMicros is the highest latency of the calls that ended in the interval.
	MaxMicros int64 `json:"max_us"`
}

// series is a time series of call results, with at most pointsMax intervals.
type series struct {
	interval time.Duration
	points   []Point
}

func (s *series) add(at, latency time.Duration, failed bool) {
	p := Point{Answered: 1, MaxMicros: micros(latency)}
	if failed {
		p.Answered, p.Failed = 0, 1
	}
	s.at(at).join(p)
}

// at returns the point for a time, and extends the series if necessary.
func (s *series) at(at time.Duration) *Point {
	for int(at/s.interval) >= pointsMax {
		s.halve()
	}
	n := max(0, int(at/s.interval))
	for len(s.points) <= n {
		s.points = append(s.points, Point{})
	}
	return &s.points[n]
}

func (p *Point) join(other Point) {
	p.Answered, p.Failed, p.MaxMicros = p.Answered+other.Answered, p.Failed+other.Failed, max(p.MaxMicros, other.MaxMicros)
}

func (s *series) halve() {
	s.interval *= 2
	halved := make([]Point, (len(s.points)+1)/2)
	for i, p := range s.points {
		halved[i/2].join(p)
	}
	s.points = halved
}

// errorLatency returns the histogram of the calls that failed with a code. The caller must hold m.mu.
func (m *Measurement) errorLatency(code string) *hdrhistogram.Histogram {
	if m.errors[code] == nil {
		m.errors[code] = hdrhistogram.New(1, latencyMax, digits)
	}
	return m.errors[code]
}
