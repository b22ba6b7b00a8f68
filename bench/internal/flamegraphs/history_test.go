package flamegraphs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/google/pprof/profile"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	day = 24 * time.Hour
	// blockSpan is the time that a busy shard's block of level 3 covers.
	blockSpan = 1000 * time.Second
	// sampleNanos is the CPU time that one sample stands for.
	sampleNanos = 10_000_000
)

// end is the end of all histories. It is fixed, so that the blocks in -cache stay valid.
var end = time.Date(2025, 1, 8, 0, 0, 0, 0, time.UTC)

// scenario is the history of one tenant.
type scenario struct {
	name     string
	length   time.Duration
	services []service
}

type service struct {
	pods  int
	every time.Duration
	// samples is the number of stacks that are drawn for one profile.
	samples int
	// deploys, if not 0, is the time after which all line numbers and a tenth of the function names change.
	deploys time.Duration
}

var (
	quiet     = service{pods: 1, every: time.Minute, samples: 60}
	busy      = service{pods: 4, every: 15 * time.Second, samples: 600}
	scenarios = []scenario{
		{"small", day, []service{{pods: 1, every: 15 * time.Second, samples: 60}}},
		{"quiet", 7 * day, []service{quiet}},
		{"deployed", day, []service{{pods: 1, every: 30 * time.Second, samples: 60, deploys: 2 * time.Hour}}},
		{"medium", 6 * time.Hour, []service{{pods: 1, every: 15 * time.Second, samples: 400}}},
		{"mixed", 3 * time.Hour, append([]service{busy}, slices.Repeat([]service{quiet}, 8)...)},
	}
)

// loadSamples returns the samples of CPU profiles, each as often as it was seen.
func loadSamples(pattern string) (samples []*profile.Sample, err error) {
	names, _ := filepath.Glob(pattern)
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		p, err := profile.ParseData(content)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		for _, s := range p.Sample {
			samples = append(samples, slices.Repeat([]*profile.Sample{s}, int(max(1, s.Value[len(s.Value)-1]/sampleNanos)))...)
		}
	}
	if len(samples) == 0 {
		return nil, fmt.Errorf("-profiles=%s matches no CPU profile with samples", pattern)
	}
	return samples, nil
}

// draw makes a profile of randomly chosen real stacks.
func (s service) draw(samples []*profile.Sample, random *rand.Rand, at time.Time) []byte {
	cpu := &profile.ValueType{Type: "cpu", Unit: "nanoseconds"}
	p := &profile.Profile{
		SampleType: []*profile.ValueType{cpu}, PeriodType: cpu, Period: sampleNanos, TimeNanos: at.UnixNano(),
		Mapping: []*profile.Mapping{{ID: 1, HasFunctions: true}},
	}
	var version int64
	if s.deploys > 0 {
		version = int64(end.Sub(at) / s.deploys)
	}
	locations, functions := map[*profile.Location]*profile.Location{}, map[string]*profile.Function{}
	function := func(of *profile.Function) *profile.Function {
		if functions[of.Name] == nil {
			f := &profile.Function{ID: uint64(len(functions) + 1), Name: of.Name, Filename: of.Filename}
			if version > 0 && len(of.Name)%10 == 0 {
				f.Name += fmt.Sprint(".v", version)
			}
			functions[of.Name] = f
			p.Function = append(p.Function, f)
		}
		return functions[of.Name]
	}
	for range s.samples {
		sample := &profile.Sample{Value: []int64{sampleNanos}}
		for _, of := range samples[random.IntN(len(samples))].Location {
			if locations[of] == nil {
				l := &profile.Location{ID: uint64(len(locations) + 1), Mapping: p.Mapping[0]}
				for _, line := range of.Line {
					l.Line = append(l.Line, profile.Line{Function: function(line.Function), Line: line.Line + version})
				}
				locations[of] = l
				p.Location = append(p.Location, l)
			}
			sample.Location = append(sample.Location, locations[of])
		}
		p.Sample = append(p.Sample, sample)
	}
	var encoded bytes.Buffer
	_ = p.WriteUncompressed(&encoded) // a buffer takes every write
	return encoded.Bytes()
}

// push sends what the services produce in a span of time.
func (r *rig) push(tenant string, services []service, from time.Time, span time.Duration) error {
	random := rand.New(rand.NewPCG(uint64(from.UnixNano()), 0))
	for i, s := range services {
		for pod := range s.pods {
			var profiles []map[string][]byte
			for at := from; at.Before(from.Add(span)); at = at.Add(s.every) {
				profiles = append(profiles, map[string][]byte{"rawProfile": s.draw(r.samples, random, at)})
			}
			for few := range slices.Chunk(profiles, 17) { // this bounds the memory of the distributor
				encoded, _ := json.Marshal(few)
				_, err := r.writer.call(tenant, "push.v1.PusherService/Push", fmt.Appendf(nil, `{"series":[{"labels":[
					{"name":"__name__","value":"process_cpu"},{"name":"service_name","value":"service-%d"},
					{"name":"pod","value":"pod-%d"}],"samples":%s}]}`, i, pod, encoded))
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// history returns the files with a scenario's blocks, oldest first. Pyroscope makes those that are not in the cache.
// Each block's profiles are sent as a tenant of their own, so that one job makes several blocks.
func (r *rig) history(s scenario) (files []string) {
	var missing []time.Time
	tenant := func(at time.Time) string { return fmt.Sprint(s.name, "-", at.Unix()) }
	for at := end.Add(-s.length); at.Before(end); at = at.Add(blockSpan) {
		files = append(files, filepath.Join(r.cache, tenant(at)))
		if _, err := os.Stat(files[len(files)-1]); err != nil {
			missing = append(missing, at)
		}
	}
	fmt.Printf("%s: making %d of %d blocks\n", s.name, len(missing), len(files))
	for batch := range slices.Chunk(missing, 8) {
		var pushes sync.WaitGroup
		errs := make([]error, len(batch))
		for i, at := range batch {
			pushes.Go(func() { errs[i] = r.push(tenant(at), s.services, at, blockSpan) })
		}
		pushes.Wait()
		check(r.b, errors.Join(errs...))
		var segments []*metastorev1.BlockMeta
		r.front.locked(func() { segments, r.front.segments = r.front.segments, nil })
		for _, block := range r.front.compact(r.b, segments) {
			content, err := r.bucket.Get(r.b.Context(), objectOf(block), int64(block.Size))
			check(r.b, err)
			check(r.b, os.WriteFile(filepath.Join(r.cache, block.TenantName()), content, 0o644))
		}
	}
	return files
}

func objectOf(block *metastorev1.BlockMeta) string {
	return blockobject.Of(block.TenantName(), block.Shard, block.CompactionLevel, ulid.MustParse(block.Id)).Name()
}

// upload stores blocks as if they had reached level 3 at the time of their data. Only their footers change.
func (r *rig) upload(tenant string, files []string) (blocks []*metastorev1.BlockMeta) {
	for _, file := range files {
		content, err := os.ReadFile(file)
		check(r.b, err)
		block, err := blockobject.Decode(content)
		check(r.b, err)
		block.Id = ulid.MustNewDefault(time.UnixMilli(block.MinTime)).String()
		block.CompactionLevel = 3
		block.StringTable[block.Tenant] = tenant
		footer, err := blockobject.Encode(block)
		check(r.b, err)
		content = append(content[:block.MetadataOffset:block.MetadataOffset], footer...)
		block.Size = uint64(len(content))
		check(r.b, r.bucket.Put(r.b.Context(), objectOf(block), content))
		blocks = append(blocks, block)
	}
	return blocks
}
