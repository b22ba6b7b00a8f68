package statemachine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// These logs cross the thresholds of apply rules, so replicas with another value get other results or rows. Each function
// names its constants. The numbers are written out, because the logs must not follow a change of a constant.

func limitLogs() map[string]recipe {
	logs := map[string]recipe{}
	for name, log := range map[string]logMaker{
		"limit-purge-v14":            purgeLimits,
		"limit-deletion-v14":         ofGroup((*replica).deletionLimits),
		"limit-leaving-v14":          ofGroup((*replica).leavingLimits),
		"limit-removal-v14":          ofGroup((*replica).removalLimits),
		"limit-requests-v14":         ofGroup((*replica).requestLimits),
		"limit-retry-v14":            ofGroup((*replica).retryLimits),
		"limit-undo-v14":             ofGroup((*replica).undoLimits),
		"limit-services-v10":         ofGroup((*replica).serviceLimits),
		"limit-heads-v12":            ofGroup((*replica).headLimits),
		"limit-pages-v14":            ofGroup((*replica).pageLimits),
		"limit-replaced-v14":         ofGroup((*replica).replacedLimits),
		"directory-limit-groups-v14": groupLimits,
		"directory-limit-ranges-v14": rangeLimits,
		"directory-limit-nodes-v14":  nodeLimits(998, 0),
		"directory-limit-gone-v14":   nodeLimits(0, 9998),
		"directory-limit-change-v14": changeLimits,
	} {
		var format uint32
		_, _ = fmt.Sscanf(name[len(name)-2:], "%d", &format) // Each name ends with its format.
		logs[name] = recipe{log, []uint32{format}}
	}
	return logs
}

func ofGroup(play func(*replica)) logMaker {
	return func(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
		r := claimed(t, formats...).swept()
		play(r)
		return r.recorded
	}
}

// applyEach applies some commands in one entry, because a replay computes a checksum after each.
func (r *replica) applyEach(n int, next func(i int) *raftlogv1.Command) {
	entry := &raftlogv1.Entry{}
	for i := range n {
		entry.Commands = append(entry.Commands, next(i))
	}
	r.applyEntry(entry)
}

// fill adds finished blocks to one index shard, and returns their ids.
func (r *replica) fill(shard uint32, blocks int) (ids []string) {
	r.applyEach(blocks, func(i int) *raftlogv1.Command {
		block := tenantBlock(shard, 3, partitionMillis+uint64(i))
		ids = append(ids, block.Id)
		return addCommand(block)
	})
	return ids
}

// queueEach transfers unindexed blocks to some shards in one command, and starts with the given serial number.
func (r *replica) queueEach(from uint64, blocks ...int) {
	var transfers []*raftlogv1.OutgoingTransfer
	for shard, count := range blocks {
		transfer := &raftlogv1.OutgoingTransfer{Stream: uint32(shard), Incarnation: 1, Tenant: "acme", Number: r.applied}
		for n := range uint64(count) {
			transfer.Blocks = append(transfer.Blocks, tenantBlock(uint32(shard), 1, partitionMillis+from+n))
		}
		transfers = append(transfers, transfer)
	}
	wantStatus(r.t, r.apply(acceptCommand(transfers...)), raftlogv1.Result_STATUS_OK)
}

// purgeLimits crosses purgedRows.
func purgeLimits(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	e := newExchange(t, 1, layouts["two groups"], formats...)
	for range 1000 {
		e.add(1)
	}
	m := &mover{}
	t.Cleanup(func() { m.end(e) })
	m.start(e, e.groups[0], e.groups[1], e.groups[0].status().Ranges[1])
	for !m.whole {
		m.sendWhole(e)
	}
	m.restart(e)
	nothing := func(s *raftlogv1.MoveStep) { s.Number, s.Whole = 1, &raftlogv1.MovedSpan{} }
	for m.send(e, m.target, raftlogv1.MoveStep_STEP_ROWS, nothing).More {
	}
	return m.target.recorded
}

// deletionLimits crosses deletionShards, blocksPerShard and tombstoneBlocks.
func (r *replica) deletionLimits() {
	lengths := make([]int, 200)
	for shard := range lengths {
		lengths[shard] = 1 + shard%40
	}
	r.queueEach(0, lengths...)
	r.applyEach(600, func(i int) *raftlogv1.Command { return addCommand(tenantBlock(uint32(1000+i), 3, partitionMillis)) })
	r.fill(2000, 1001)
	r.deleteTenant("acme", 2*partitionMillis)
}

// leavingLimits crosses listedBlocksMax.
func (r *replica) leavingLimits() {
	r.fill(1, 1000)
	r.fill(2, 1001)
	r.deleteService("acme", "gone", serviceCutoff)
	epoch, _ := r.leadership()
	for _, info := range listed(r.t, r) {
		shard := expired(info)
		shard.Tombstone += fmt.Sprint(info.Shard)
		r.retain(epoch, shard)
	}
}

// removalLimits crosses RemovalMax, renumberGone and renumberLeft.
func (r *replica) removalLimits() {
	for shard, left := range []int{200, 257} {
		ids := r.fill(uint32(shard), 1024+left)
		for _, some := range [][]string{ids[:1001], ids[:1000], ids[1000:1023], ids[1023:1024], ids[1024:1025]} {
			r.apply(removal("acme", uint32(shard), some...))
		}
	}
}

// requestLimits crosses maxNameBytes, ApprovalsMax, IndexPairsMax and heads.MaxBlockBytes.
func (r *replica) requestLimits() {
	for _, length := range []int{16 << 10, 16<<10 + 1} {
		r.apply(importCommand(&raftlogv1.Tombstone{Name: strings.Repeat("n", length), Tenant: "other", Partition: partition(5)}))
	}
	r.applyEach(101, func(i int) *raftlogv1.Command {
		return command(raftlogv1.Kind_KIND_APPROVE_RETENTION, &raftlogv1.RetentionApproval{Period: 1, Until: int64(1 + i)})
	})
	for _, pairs := range []int{8, 9} {
		request := &raftlogv1.IndexBlocks{Pairs: slices.Repeat([]*raftlogv1.TenantShard{{Tenant: "acme"}}, pairs)}
		r.apply(command(raftlogv1.Kind_KIND_INDEX_BLOCKS, request))
	}
	r.applyEach(300, func(i int) *raftlogv1.Command {
		block := tenantBlock(uint32(1000+i), 1, partitionMillis)
		block.StringTable = append(block.StringTable, strings.Repeat("x", 8<<10-i))
		return acceptCommand(&raftlogv1.OutgoingTransfer{
			Stream: block.Shard, Incarnation: 1, Tenant: "acme", Number: 1, Blocks: []*metastorev1.BlockMeta{block},
		})
	})
}

// retryLimits crosses retriedMax.
func (r *replica) retryLimits() {
	var create, assign, fail raftlogv1.CompactionDecision
	_, token := r.leadership()
	r.applyEach(1001, func(i int) *raftlogv1.Command {
		block := tenantBlock(1, 2, partitionMillis+uint64(i))
		job := &raftlogv1.CompactionJob{Tenant: "acme", Shard: 1, Level: 2, Sources: []string{block.Id}}
		job.Name = metastorev1.JobName(job.Sources, job.Tenant, job.Shard, job.Level)
		create.Create = append(create.Create, job)
		return addCommand(block)
	})
	r.decide(&create, raftlogv1.Result_STATUS_OK)
	for i, job := range create.Create {
		ref := &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}
		assign.Assign = append(assign.Assign, &raftlogv1.JobLease{Job: ref, Token: token + 1 + uint64(i), ExpiresAt: 1})
		fail.Fail = append(fail.Fail, &raftlogv1.JobFailure{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied + 1}, Failures: 1})
	}
	r.decide(&assign, raftlogv1.Result_STATUS_OK)
	r.decide(&fail, raftlogv1.Result_STATUS_OK)
	r.passTo(time.Hour)
	wantStatus(r.t, r.apply(&raftlogv1.Command{Kind: raftlogv1.Kind_KIND_RETRY_FAILED}), raftlogv1.Result_STATUS_OK)
}

// undoLimits crosses tenantUndosMax and undoneMax.
func (r *replica) undoLimits() {
	r.passTo(time.Hour)
	r.applyEach(1102, func(i int) *raftlogv1.Command {
		block := tenantBlock(1, 3, partitionMillis)
		block.StringTable[block.Tenant] = fmt.Sprint("tenant-", i)
		return addCommand(block)
	})
	var shards []*raftlogv1.ExpiredShard
	for _, info := range listed(r.t, r) {
		shards = append(shards, expired(info))
	}
	epoch, _ := r.leadership()
	r.retain(epoch, shards...)
	r.applyEach(101, func(i int) *raftlogv1.Command {
		return command(raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION, &raftlogv1.RetentionUndo{Tenant: fmt.Sprint("tenant-", i)})
	})
	r.must(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{})
}

// serviceLimits crosses DeletedServicesMax.
func (r *replica) serviceLimits() {
	r.applyEach(1001, func(i int) *raftlogv1.Command { return serviceCommand("acme", fmt.Sprint(i), 0, serviceCutoff) })
}

// headLimits crosses heads.UsualBlocks, heads.MaxBlocks and indexedPerAccept. The first 16 shards index 2,048 blocks.
func (r *replica) headLimits() {
	r.queueEach(0, slices.Repeat([]int{128}, 19)...)
	r.queueEach(128, append(slices.Repeat([]int{1}, 17), 127, 128)...)
}

// pageLimits crosses heads.UsualPaged and heads.MaxPaged.
func (r *replica) pageLimits() {
	r.queueEach(0, 8192, 8193, 16384, 16385)
}

// replacedLimits crosses renewAfter, rowIDs, tailTransfers, replaced.Kept and expiredRowsPerJob.
func (r *replica) replacedLimits() {
	for i, at := range []time.Duration{time.Hour, 90*time.Minute - time.Second, 90*time.Minute + time.Second} {
		r.passTo(at)
		r.addAll(tenantBlock(1, 3, partitionMillis+uint64(i)))
	}
	for job := range uint64(40) {
		count := 1
		if job == 0 {
			count = 130
		}
		var segments []*metastorev1.BlockMeta
		r.applyEach(count, func(i int) *raftlogv1.Command {
			segment := tenantBlock(1, 0, (2+job)*partitionMillis+uint64(i))
			segment.Tenant = 0
			segments = append(segments, segment)
			return addCommand(segment)
		})
		r.completeJob(r.startJob(segments), []*metastorev1.BlockMeta{tenantBlock(1, 1, createdAt(segments[0]))})
	}
	for _, name := range r.heldNames() {
		r.reportDone(name)
	}
	for _, at := range []time.Duration{26*time.Hour + 30*time.Minute, 26*time.Hour + 31*time.Minute, 27 * time.Hour, 30 * time.Hour} {
		r.passTo(at)
	}
}

// changeEach applies changes of the directory, each with a request id of its own.
func (d *directoryReplica) changeEach(parts ...proto.Message) []*raftlogv1.Entry {
	for _, part := range parts {
		c := changeCommand(1, part)
		c.RequestId[1], c.RequestId[2] = byte(d.applied), byte(d.applied>>8)
		d.applyEntry(&raftlogv1.Entry{ProposedAt: 100 + d.applied, Commands: []*raftlogv1.Command{c}})
	}
	return d.recorded
}

// groupLimits crosses maxGroups.
func groupLimits(t *testing.T, _ ...uint32) []*raftlogv1.Entry {
	create := &raftlogv1.CreateGroup{NodeIds: []string{"a"}}
	return newDirectoryOf(t, grown(t, 4094, 0)).changeEach(create, create)
}

// rangeLimits crosses maxRanges.
func rangeLimits(t *testing.T, _ ...uint32) []*raftlogv1.Entry {
	return newDirectoryOf(t, grown(t, 2, 9998)).changeEach(split(1, 1, 5), split(2, 1, half+5), split(9, 1, half+65))
}

// nodeLimits crosses maxNodes or maxNodeRecords.
func nodeLimits(present, gone int) logMaker {
	return func(t *testing.T, _ ...uint32) []*raftlogv1.Entry {
		m := grown(t, 1, 0)
		for i := range present + gone {
			m.Nodes = append(m.Nodes, testNode(fmt.Sprintf("n%04d", i), 1))
			if i >= present {
				m.Nodes[1+i].State = removed
			}
		}
		return newDirectoryOf(t, m).changeEach(register(testNode("x", 1)), register(testNode("y", 1)))
	}
}

// changeLimits crosses maxNodeID, minRepairAfter, maxEnded, maxText and maxChange.
func changeLimits(t *testing.T, _ ...uint32) []*raftlogv1.Entry {
	d := newDirectory(t)
	d.changeEach(register(testNode(strings.Repeat("n", 64), 1)), register(testNode(strings.Repeat("n", 65), 1)))
	for _, after := range []time.Duration{10*time.Second - 1, 10 * time.Second} {
		settings := &clusterv1.Settings{ReplicationFactor: 3, DirectoryReplicas: 3, RepairAfter: int64(after)}
		d.changeEach(&raftlogv1.ChangeSettings{Settings: settings})
	}
	for operation := range uint64(258) {
		d.changeEach(split(3, 1, 5), finish(1+operation, "no"))
	}
	d.applyEach(40, func(i int) *raftlogv1.Command {
		return commandOf(0, &raftlogv1.DirectoryChange{Reason: strings.Repeat("r", 64<<10-i)}, setState("a", draining))
	})
	return d.recorded
}
