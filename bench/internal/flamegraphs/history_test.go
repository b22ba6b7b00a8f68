package flamegraphs

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	partition = 6 * time.Hour
	// Each instance sends a profile of each of its types at this interval.
	pushInterval = 15 * time.Second
	// blockSpan is the time that the 2,000 segments of a block of level 3 cover. The ordinary shard gets 4.7 profiles a
	// second, so it has a segment in nine of ten intervals of 0.5 s.
	blockSpan = 1080 * time.Second
)

// scenario is what one tenant sends to one shard.
type scenario struct {
	name     string
	services []service
}

type service struct {
	name string
	// types is the number of profile types, from the start of profileTypes.
	instances, types int
}

var (
	tiny      = service{"tiny", 1, 1}
	scenarios = []scenario{
		{"ordinary", []service{tiny, {"go-1", 1, 5}, {"go-3", 3, 5}, {"go-10", 10, 5}}},
		{"tiny", []service{tiny}}, // Other tenants keep its shard busy.
	}
)

func field(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

func label(name, value string) []byte {
	return field(1, field(1, []byte(name)), field(2, []byte(value)))
}

// push sends what the services produce in a span of time, in one push.v1.PushRequest for each instance.
func (r *rig) push(tenant string, services []service, from time.Time, span time.Duration) error {
	random := rand.New(rand.NewPCG(uint64(from.UnixNano()), 0))
	for _, s := range services {
		for instance := range s.instances {
			var request []byte
			for _, recorded := range r.recordings[:s.types] {
				series := [][]byte{
					label("__name__", recorded.name), label("__delta__", "false"), label("service_name", s.name),
					label("pod", fmt.Sprint(s.name, "-", instance)),
				}
				for at := from; at.Before(from.Add(span)); at = at.Add(pushInterval) {
					series = append(series, field(2, field(1, recorded.draw(random, at))))
				}
				request = append(request, field(1, series...)...)
			}
			if _, err := r.writer.call(tenant, "push.v1.PusherService/Push", "proto", request); err != nil {
				return err
			}
		}
	}
	return nil
}

// history returns the files with a scenario's blocks, oldest first. Pyroscope makes those that are not in the cache.
func (r *rig) history(s scenario) (files []string) {
	var missing []time.Time
	name := func(at time.Time) string { return fmt.Sprint(s.name, "-", at.Unix()) }
	for at := r.start; at.Before(r.end); at = at.Add(blockSpan) {
		files = append(files, filepath.Join(r.cache, name(at)))
		if _, err := os.Stat(files[len(files)-1]); err != nil {
			missing = append(missing, at)
		}
	}
	for done := 0; done < len(missing); done += 4 {
		fmt.Printf("%s: %s: %d of %d blocks are made\n", time.Now().Format(time.TimeOnly), s.name, done, len(missing))
		for _, block := range r.makeBlocks(s, missing[done:min(done+4, len(missing))], name) {
			content, err := r.bucket.Get(r.b.Context(), objectOf(block), int64(block.Size))
			check(r.b, err)
			check(r.b, os.WriteFile(filepath.Join(r.cache, block.TenantName()), content, 0o644))
		}
	}
	return files
}

// makeBlocks has Pyroscope write and compact blocks that start at the given times. Each block's profiles are sent as a
// tenant of their own. They pass all three levels of compaction, but jobs have fewer sources than in life.
func (r *rig) makeBlocks(s scenario, starts []time.Time, tenant func(time.Time) string) (blocks []*metastorev1.BlockMeta) {
	const parts = 4
	for part := range time.Duration(parts) {
		var pushes sync.WaitGroup
		errs := make([]error, len(starts))
		for i, at := range starts {
			pushes.Go(func() { errs[i] = r.push(tenant(at), s.services, at.Add(part*blockSpan/parts), blockSpan/parts) })
		}
		pushes.Wait()
		check(r.b, errors.Join(errs...))
		var segments []*metastorev1.BlockMeta
		r.front.locked(func() { segments, r.front.segments = r.front.segments, nil })
		blocks = append(blocks, r.front.compact(r.b, segments)...)
	}
	for range 2 {
		blocks = slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool { return b.TenantName() == firstTenant })
		slices.SortFunc(blocks, func(a, b *metastorev1.BlockMeta) int { return int(a.MinTime - b.MinTime) })
		blocks = r.front.compact(r.b, slices.Collect(slices.Chunk(blocks, 2))...)
	}
	return blocks
}

func objectOf(block *metastorev1.BlockMeta) string {
	return blockobject.Of(block.TenantName(), block.Shard, block.CompactionLevel, ulid.MustParse(block.Id)).Name()
}

// upload stores blocks as if they had been made for a tenant, at the time of their data. Only their footers change.
func (r *rig) upload(tenant string, files []string) (blocks []*metastorev1.BlockMeta) {
	for _, file := range files {
		content, err := os.ReadFile(file)
		check(r.b, err)
		block, err := blockobject.Decode(content)
		check(r.b, err)
		block.Id = ulid.MustNewDefault(time.UnixMilli(block.MinTime)).String()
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
