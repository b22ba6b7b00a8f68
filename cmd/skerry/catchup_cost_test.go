package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"iter"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/localnode"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/recovery/recoverytest"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

var (
	catchUpBlocks  = flag.Int("catchup.blocks", 0, "indexed blocks in TestCatchUpCost")
	catchUpShards  = flag.Int("catchup.shards", 1, "shards in TestCatchUpCost")
	catchUpLatency = flag.Duration("catchup.latency", 0, "time of each request to the bucket in TestCatchUpCost")
)

// Each shard has 25 tenants with 4 services, and gets a segment every 0.5 s. Each service sends a profile every 20 segments.
const shardTenants, tenantServices, sendsEvery, segmentMillis = 25, 4, 20, 500

// segmentsIn is the number of segments in a block of each level. Level 4 is a rewrite.
var segmentsIn = []int{1, 20, 200, 2000, 2000}

// virtualBlock is a block by its first segment. The tenant is a position within the shard, and is ignored for segments.
type virtualBlock struct{ shard, tenant, level, first int }

// virtualBucket makes up the objects of its blocks when they are read, and counts these requests. A folder has the rest.
type virtualBucket struct {
	objects.Bucket
	start        int64
	blocks       map[string]virtualBlock
	names        []string
	lists, reads atomic.Int64
}

// build returns a block's metadata, and its object.
func (v *virtualBucket) build(b virtualBlock) (*metastorev1.BlockMeta, []byte) {
	at := func(segment int) int64 { return v.start + int64(segment)*segmentMillis }
	id := ulid.MustNew(uint64(at(b.first)), nil)
	binary.BigEndian.PutUint32(id[12:], uint32(b.shard<<16|b.tenant<<8|b.level))
	end := b.first + segmentsIn[b.level]
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: id.String(), Shard: uint32(b.shard), CompactionLevel: uint32(b.level),
		MinTime: at(b.first - sendsEvery), MaxTime: at(end), StringTable: []string{"", "service_name", "a", "b", "c", "d"},
	}
	var content []byte
	for sender := range shardTenants * tenantServices {
		tenant, first := sender/tenantServices, b.first-b.first%sendsEvery+sender%sendsEvery
		if b.level > 0 && tenant != b.tenant || b.level == 0 && first != b.first {
			continue
		}
		if name := fmt.Sprint("tenant-", b.shard/2*shardTenants+tenant); !slices.Contains(block.StringTable, name) {
			block.StringTable = append(block.StringTable, name)
		}
		// A dataset starts with its first profile, which lasts 10 s, so neighbours touch.
		d := &metastorev1.Dataset{Tenant: int32(len(block.StringTable) - 1), Name: int32(2 + sender%tenantServices), MinTime: at(first - sendsEvery)}
		d.Labels = []int32{1, 1, d.Name}
		var rows []profileids.Row
		for segment := first; segment < end; segment += sendsEvery {
			rows = append(rows, profileids.Row{ID: profileidstest.RandomID(1), TimeNanos: uint64(at(segment)) * 1e6})
			d.MaxTime = at(segment)
		}
		content = profileidstest.Append(content, d, rows...)
		block.Datasets = append(block.Datasets, d)
		if b.level > 0 {
			block.Tenant = d.Tenant
		}
	}
	block.MetadataOffset = uint64(len(content))
	footer, _ := blockobject.Encode(block) // The scan would report an object without a footer.
	return block, append(content, footer...)
}

func (v *virtualBucket) store(b virtualBlock) (name string, block *metastorev1.BlockMeta) {
	block, _ = v.build(b)
	name = blockobject.Of(block.TenantName(), block.Shard, block.CompactionLevel, ulid.MustParse(block.Id)).Name()
	v.blocks[name] = b
	return name, block
}

// request stands for the delay of one request to a real bucket.
func (v *virtualBucket) request(count *atomic.Int64) {
	count.Add(1)
	time.Sleep(*catchUpLatency)
}

func (v *virtualBucket) GetRange(_ context.Context, name string, offset, length int64) ([]byte, int64, error) {
	v.request(&v.reads)
	_, content := v.build(v.blocks[name])
	size := int64(len(content))
	if offset < 0 {
		offset = max(0, size+offset)
	}
	return content[offset:min(size, offset+length)], size, nil
}

func (v *virtualBucket) Attributes(ctx context.Context, name string) (objects.Attributes, error) {
	v.request(&v.reads)
	return v.Bucket.Attributes(ctx, name)
}

// List counts a request for each page of 1,000 entries.
func (v *virtualBucket) List(_ context.Context, o objects.ListOptions) iter.Seq2[objects.Entry, error] {
	return func(yield func(objects.Entry, error) bool) {
		after := max(o.Prefix, o.After)
		for n := 0; ; n++ {
			if n%1000 == 0 {
				v.request(&v.lists)
			}
			i, _ := slices.BinarySearch(v.names, after+"\x00")
			if i == len(v.names) || !strings.HasPrefix(v.names[i], o.Prefix) {
				return
			}
			entry := objects.Entry{Name: v.names[i]}
			if folder, _, _ := strings.Cut(entry.Name[len(o.Prefix):], "/"); o.Delimited {
				entry = objects.Entry{Name: o.Prefix + folder + "/", Prefix: true}
			}
			after = entry.Name + "\xff"
			if !yield(entry, nil) {
				return
			}
		}
	}
}

// keptReport keeps the report of a take-over.
type keptReport struct {
	recoverytest.Log
	*recovery.ScanReport
}

func (k *keptReport) CaughtUp(r *recovery.ScanReport) error {
	k.ScanReport = r
	return nil
}

// TestCatchUpCost restores a backup that is 50 minutes old, and prints the time and the requests of the catch-up. The
// sources of the last 17 minutes still await their deletion, and each shard's oldest block was rewritten.
func TestCatchUpCost(t *testing.T) {
	if *catchUpBlocks == 0 {
		t.Skip("a measurement: takes -catchup.blocks")
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	folder, err := objects.OpenFolder(t.TempDir())
	check(err)
	saved := *catchUpBlocks / *catchUpShards / shardTenants * segmentsIn[3]
	end := saved + 3*segmentsIn[3]
	v := &virtualBucket{Bucket: folder, start: time.Now().UnixMilli() - int64(end)*segmentMillis, blocks: map[string]virtualBlock{}}
	old := startServe(t, t.TempDir(), "-retention-period", "0")
	for shard := range *catchUpShards {
		for tenant := range shardTenants {
			var encoded [][]byte
			for first := 0; first < end; first += segmentsIn[3] {
				_, block := v.store(virtualBlock{shard, tenant, 3, first})
				content, err := block.MarshalVT()
				check(err)
				encoded = append(encoded, content)
			}
			for some := range slices.Chunk(encoded[:len(encoded)-3], 1000) {
				_, err := adminv1.NewAdminServiceClient(old.conn).ImportBlocks(t.Context(), &adminv1.ImportBlocksRequest{Blocks: some})
				check(err)
			}
			for level := min(tenant, 1); level < 3; level++ {
				for first := end - segmentsIn[3]; first < end; first += segmentsIn[level] {
					v.store(virtualBlock{shard, tenant, level, first})
				}
			}
		}
		v.store(virtualBlock{shard: shard, level: 4})
		rewritten, _ := v.store(virtualBlock{shard: shard, level: 3})
		delete(v.blocks, rewritten)
	}
	v.names = slices.Sorted(maps.Keys(v.blocks))
	place := t.TempDir()
	wantExit(t, 0, "", "backup", "-to", place, "-addr", old.conn.Target())
	old.stop()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	check(listener.Close())
	_, places := recoverycli.TakeOverFlags(flag.NewFlagSet("", flag.ContinueOnError))
	report := &keptReport{Log: func(string) {}}
	must((&recovery.Client{Places: places, Progress: report}).RestoreDir(t.Context(), recovery.DirOptions{
		From: place, Dir: t.TempDir(), TakeOver: recovery.TakeOver{Bucket: v},
		Founder: localnode.Founder{RaftAddress: listener.Addr().String()},
	}))
	t.Logf("%.1f s, %d list requests, %d reads; %+v", report.Seconds, v.lists.Load(), v.reads.Load(), report.Counts)
	shards := uint64(*catchUpShards)
	if report.Verdicts[rebuild.Added] != shards*(3*shardTenants+1) || report.Verdicts[rebuild.Replaced] != shards {
		t.Errorf("want the new blocks added, and the rewritten ones replaced: %v", report.Verdicts)
	}
	if unindexed := report.Counts.Objects - report.Verdicts[rebuild.Indexed]; report.Footers != unindexed {
		t.Errorf("%d footers were read, but %d objects are unindexed", report.Footers, unindexed)
	}
}
