package pace

import (
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Summary is the form of a Measurement that is stored in result files.
type Summary struct {
	Seconds  float64 `json:"seconds"`
	Answered uint64  `json:"answered"`
	Failed   uint64  `json:"failed"`
	// Failures by gRPC code.
	Errors map[string]uint64 `json:"errors,omitempty"`
	// ErrorLatency holds the durations of failed calls by gRPC code, counted from their actual start.
	ErrorLatency map[string]Distribution `json:"error_latency,omitempty"`
	// Unsent counts the calls of an open loop that could not start in time.
	Unsent uint64 `json:"unsent,omitempty"`
	Wrong  uint64 `json:"wrong"`
	// Throughput is the number of successful calls per second.
	Throughput float64 `json:"throughput"`
	// Latency counts from each call's scheduled start.
	Latency Distribution `json:"latency"`
	// Service is the latency counted from each call's actual start. It is set only for a run at a fixed rate.
	Service       *Distribution `json:"service,omitempty"`
	SeriesSeconds float64       `json:"series_seconds"`
	Series        []Point       `json:"series"`
	WrongExamples []string      `json:"wrong_examples,omitempty"`
	ErrorExamples []string      `json:"error_examples,omitempty"`
}

// Refused returns the number of calls that the server rejected because of overload.
func (s *Summary) Refused() (n uint64) {
	for _, code := range refusals {
		n += s.Errors[code.String()]
	}
	return n
}

// Distribution is a histogram of microseconds.
type Distribution struct {
	Count     uint64     `json:"count"`
	Mean      float64    `json:"mean_us"`
	Quantiles []Quantile `json:"quantiles"`
	// HDR is the full histogram, in HdrHistogram's V2 compressed encoding and base64.
	HDR string `json:"hdr"`
}

// Quantile is the latency that a given fraction (Share) of the calls did not exceed.
type Quantile struct {
	Share  float64 `json:"q"`
	Micros int64   `json:"us"`
}

// shares lists the quantiles that are stored in result files and plotted.
var shares = []float64{0, 0.1, 0.2, 0.3, 0.4, 0.5, 0.6, 0.7, 0.75, 0.8, 0.85, 0.9, 0.925, 0.95, 0.975, 0.99, 0.995, 0.999, 0.9995, 0.9999, 1}

// At returns the latency of the lowest stored quantile that is at or above the given fraction, or 0 if there is none.
func (d *Distribution) At(share float64) int64 {
	for _, q := range d.Quantiles {
		if q.Share >= share {
			return q.Micros
		}
	}
	return 0
}

// Tells reports whether there are enough samples for a quantile: at least one sample must lie above it. With 50 calls, for example,
// the 99th percentile would just be the maximum.
func (d *Distribution) Tells(share float64) bool {
	return d.Count > 0 && float64(d.Count)*(1-share) > 0.999
}

func distribution(h *hdrhistogram.Histogram) (Distribution, error) {
	d := Distribution{Count: uint64(h.TotalCount()), Mean: h.Mean()}
	if d.Count > 0 {
		for _, share := range shares {
			d.Quantiles = append(d.Quantiles, Quantile{share, h.ValueAtPercentile(100 * share)})
		}
	}
	encoded, err := h.Encode(hdrhistogram.V2CompressedEncodingCookieBase)
	if err != nil {
		return d, fmt.Errorf("encode histogram: %w", err)
	}
	d.HDR = string(encoded)
	return d, nil
}

// Summary summarizes the measurement. Call it after the run has ended.
func (m *Measurement) Summary() (Summary, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := Summary{
		Seconds: m.elapsed.Seconds(), Answered: m.answered, Failed: m.failed, Errors: map[string]uint64{},
		ErrorLatency: map[string]Distribution{}, Unsent: m.notSent, Wrong: m.wrongs,
		Throughput: float64(m.answered) / max(m.elapsed, time.Microsecond).Seconds(), SeriesSeconds: m.series.interval.Seconds(), Series: m.series.points,
		WrongExamples: m.wrongExamples, ErrorExamples: m.errorExamples,
	}
	var err error
	for code, took := range m.errors {
		s.Errors[code] = uint64(took.TotalCount())
		if s.ErrorLatency[code], err = distribution(took); err != nil {
			return s, err
		}
	}
	if s.Latency, err = distribution(m.latency); err != nil {
		return s, err
	}
	if m.service != nil {
		service, err := distribution(m.service)
		if err != nil {
			return s, err
		}
		s.Service = &service
	}
	return s, nil
}
