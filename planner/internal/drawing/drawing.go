package drawing

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Now is the current time in every drawing.
const Now = planner.Time(1_800_000_000 * int64(time.Second))

// applied is the applied index of leaders and of replicas without lag.
const applied = 100_000

// configID is the ConfigID of every Raft membership.
const configID = 10

// Drawing is a parsed cluster description.
type Drawing struct {
	placement.Picture
	Operations []*clusterv1.Operation
}

// Read parses a cluster description. It skips empty lines and lines that start with #.
func Read(text string) (*Drawing, error) {
	d := &Drawing{Picture: placement.Picture{
		Now: Now, Since: Now.Add(-24 * time.Hour), Nodes: map[string]placement.NodeView{}, SilentBefore: map[string]time.Duration{},
		Map: &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{NextReplicaId: 1000, ActiveVersion: 1, Settings: &clusterv1.Settings{}}},
	}}
	for line := range strings.SplitSeq(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if err := d.line(strings.Fields(line)); err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}
	}
	return d, nil
}

func (d *Drawing) line(words []string) error {
	switch words[0] {
	case "cluster":
		return each(words[1:], d.cluster)
	case "node":
		return d.node(words[1], words[2:])
	case "group":
		return d.group(words[1], words[2:])
	case "operation":
		return d.operation(words[1], words[2:])
	}
	return fmt.Errorf("unknown word %q", words[0])
}

// each reads words of the form key=value, or key.
func each(words []string, read func(key, value string) error) error {
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		if err := read(key, value); err != nil {
			return fmt.Errorf("%s: %w", word, err)
		}
	}
	return nil
}

func number(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

func ago(s string) planner.Time { return Now.Add(-span(s)) }

func span(s string) time.Duration {
	d, _ := time.ParseDuration(s)
	return d
}

func (d *Drawing) cluster(key, value string) error {
	c := d.Map.Cluster
	switch key {
	case "factor":
		c.Settings.ReplicationFactor = uint32(number(value))
	case "directory":
		c.Settings.DirectoryReplicas = uint32(number(value))
	case "repair":
		c.Settings.RepairAfter = int64(span(value))
	case "balance":
		c.Settings.LeaderBalanceOff = value == "off"
	case "rebalanced":
		ended := int64(ago(value))
		d.Rebalance = &clusterv1.Rebalance{Id: 1, State: clusterv1.Rebalance_STATE_DONE, StartedAt: ended, EndedAt: ended}
	case "unsteady":
		d.Unsteady = true
	case "growing":
		d.Growing = true
	case "next":
		c.NextReplicaId = number(value)
	case "format":
		c.ActiveVersion = uint32(number(value))
	case "backup":
		c.Settings.BackupTo, c.Backup = "/backups", &clusterv1.BackupRecord{Id: "B", Place: "/backups", TakenAt: int64(ago(value))}
		switch value {
		case "failed":
			c.Backup = &clusterv1.BackupRecord{Error: "permission denied"}
		case "full":
			c.Backup = &clusterv1.BackupRecord{Id: "B", Place: "/other", TakenAt: int64(Now), Error: "the place is full: no space left on device"}
		}
	case "copy": // must follow restore=
		c.Restoration.ClusterId = "another"
	case "restore":
		state := clusterv1.Restoration_State(clusterv1.Restoration_State_value["STATE_"+strings.ToUpper(value)])
		c.Restoration = &clusterv1.Restoration{State: state, BackupId: "B", Place: "/backups", TakenAt: int64(ago("1h")), GroupIds: []uint64{2}}
	case "age": // time since the controller started
		d.Since = ago(value)
	default:
		return fmt.Errorf("unknown key %q", key)
	}
	return nil
}

func (d *Drawing) node(id string, words []string) error {
	row := &clusterv1.Node{NodeId: id, State: clusterv1.NodeState_NODE_STATE_UP, MinFormat: 1, MaxFormat: 1, Version: "v1"}
	view := placement.NodeView{LastHeard: Now, Report: &nodev1.NodeReport{Node: row, Disk: &nodev1.DiskReport{FreeBytes: 60 << 30, TotalBytes: 100 << 30}}}
	disk, never := view.Report.Disk, false
	err := each(words, func(key, value string) error {
		upper := strings.ToUpper(value)
		switch key {
		case "zone":
			row.Zone = value
		case "state":
			row.State = clusterv1.NodeState(clusterv1.NodeState_value["NODE_STATE_"+upper])
		case "for": // time in the current state
			row.StateSince = int64(ago(value))
		case "joined":
			row.JoinedAt = int64(ago(value))
		case "reason":
			row.StateReason = value
		case "silent":
			view.LastHeard = ago(value)
		case "heard":
			view.HeardSince = ago(value)
		case "disk":
			disk.Level = nodev1.DiskReport_Level(nodev1.DiskReport_Level_value["LEVEL_"+upper])
			disk.FreeBytes = 3 << 30
		case "health":
			disk.Health = nodev1.DiskReport_Health(nodev1.DiskReport_Health_value["HEALTH_"+upper])
		case "damage": // name of a damaged file in the store
			disk.Damage = "the file " + value + " is damaged"
		case "deposed": // when the node lost a leader in an election
			view.Deposed = ago(value)
		case "delay": // wait for a CPU
			disk.CpuDelay = int64(span(value))
		case "sync": // disk sync time
			disk.Sync = int64(span(value))
		case "clock":
			view.Report.Clock = &nodev1.ClockReport{Verdict: nodev1.ClockReport_VERDICT_SPLIT}
			if value != "split" {
				view.Report.Clock = &nodev1.ClockReport{Verdict: nodev1.ClockReport_VERDICT_WRONG, Ahead: int64(span(value))}
			}
		case "certificate", "authority": // LIFETIME/REMAINING
			life, left, _ := strings.Cut(value, "/")
			end := Now.Add(span(left))
			view.Report.Certificates = append(view.Report.Certificates, &nodev1.CertificateReport{
				File: "/etc/skerry/tls.crt", NotBefore: int64(end.Add(-span(life))), NotAfter: int64(end),
				Authority: map[string]string{"authority": "CN=issuer"}[key],
			})
		case "open": // setting names of the ports without authentication
			view.Report.OpenPorts = strings.Split(value, ",")
		case "unmounted":
			view.Report.BackupFolderError = "the folder /backups lacks the last backup"
		case "bucket": // owned, superseded, mirrored, copying or unreadable
			view.Report.Bucket = &nodev1.BucketReport{Owner: "other", OwnerSince: int64(24 * time.Hour), Superseded: value == "superseded"}
			view.Report.Bucket.Mirror, view.Report.Bucket.MirrorIncomplete = value == "mirrored" || value == "copying", value == "copying"
			if value == "unreadable" {
				view.Report.Bucket = &nodev1.BucketReport{Error: "access denied"}
			}
		case "vanished": // the bucket's owner record has disappeared
			view.Report.Bucket = cmp.Or(view.Report.Bucket, &nodev1.BucketReport{})
			view.Report.Bucket.Missing = true
		case "claim":
			view.Report.BucketClaimError = value
		case "record":
			view.Report.RecordError = value
		case "no_room": // with record
			view.Report.RecordLacksRoom = true
		case "records":
			view.Report.RecordsError = value
		case "unapplied":
			view.Report.UnappliedDeletions = map[string]*raftlogv1.DeletedService{"deletion-1": {Tenant: value, Until: 1000}}
		case "deletion": // with unapplied: begun, spanned, or both
			state := &nodev1.UnappliedState{Begun: value != "spanned", Spanned: value != "begun"}
			view.Report.UnappliedStates = map[string]*nodev1.UnappliedState{"deletion-1": state}
		case "unchecked":
			view.Report.SegmentCheckError = value
		case "lost": // A worker vanished with 16 jobs this many seconds before the report.
			seconds, _ := strconv.ParseInt(value, 10, 32)
			view.Report.Losses = append(view.Report.Losses, &nodev1.Loss{Address: "worker:1", AgeNanos: seconds * 1e9, Jobs: 16})
		case "marker":
			view.Report.MarkerError = value
		case "outdated":
			view.Report.Bucket = &nodev1.BucketReport{Outdated: true, CopyRuns: value == "copy"}
		case "unindexed":
			view.Report.UnindexedObject = value
		case "unknown": // The bucket has segments of this writer that the index lacks.
			view.Report.UnindexedSegments = []*nodev1.UnindexedSegments{{
				Segments: 12, Oldest: int64(25 * time.Hour), Newest: int64(26 * time.Hour), Example: "segments/1", Writers: []string{value},
			}}
		case "absent", "resized", "fails_compaction":
			problem := nodev1.BrokenBlock_Problem(nodev1.BrokenBlock_Problem_value["PROBLEM_"+strings.ToUpper(key)])
			view.Report.BrokenBlocks = append(view.Report.BrokenBlocks, &nodev1.BrokenBlock{Object: value, Problem: problem})
		case "first": // the node runs for the first time
			row.Boots = 1
		case "restarted":
			row.Boots = 2
		case "busy":
			view.Report.Cpu = &nodev1.CPUReport{Cores: 2, Busy: 1.5}
		case "idle":
			view.Report.Cpu = &nodev1.CPUReport{Cores: 2, Busy: 0.5}
		case "throttled":
			view.Report.Cpu = &nodev1.CPUReport{Cores: 2, Busy: 2, Throttled: 99}
		case "retransmits": // NODE:PERCENT,...
			view.Report.Node = &clusterv1.Node{NodeId: id, RaftAddress: id}
			view.Report.Retransmitted = map[string]uint32{}
			for link := range strings.SplitSeq(value, ",") {
				peer, digits, _ := strings.Cut(link, ":")
				percent, err := strconv.ParseUint(digits, 10, 32)
				if err != nil {
					return err
				}
				view.Report.Retransmitted[peer] = uint32(percent)
			}
		case "stopping":
			view.Report.Stopping = true
		case "asking": // the node wants to stop
			view.Report.WantsToStop = true
		case "before": // duration of silence under the previous controller
			d.SilentBefore[id] = span(value)
		case "replaces":
			row.Replaces = []*clusterv1.ReplacedNode{{NodeId: value}}
		case "back": // the node has restarted since it was replaced
			row.Boots++
		case "never": // the node has never reported
			never = true
		case "keeps":
			view.Report.Retention = retention(value)
		case "asks": // PERIOD:GROUPS; must follow keeps=
			period, groups, _ := strings.Cut(value, ":")
			for group := range strings.SplitSeq(groups, ",") {
				view.Report.Retention.Questions = append(view.Report.Retention.Questions, &nodev1.RetentionQuestion{GroupId: number(group), Period: int64(span(period))})
			}
		case "oversized": // a tenant; must follow keeps=
			view.Report.Retention.OverLimit = map[string]string{value: "REASON"}
		case "doubtful": // the cause of a concern about limits; must follow keeps=
			r := view.Report.Retention
			r.Concerns = append(r.Concerns, &nodev1.LimitsConcern{Cause: value, Consequence: "SO-" + value, Remedy: "DO-" + value})
		case "overdue": // the number of a cause, for one of three tenants; must follow keeps=
			view.Report.Retention.OverdueTenants = 3
			view.Report.Retention.Overdue = []*nodev1.OverdueData{{
				Tenant: "a b", Due: int64(Now.Add(-48 * time.Hour)), Cause: nodev1.OverdueData_Cause(number(value)),
				Reason: "REASON", Object: "blocks/1/a b/ID/block.bin",
			}}
		case "undeleted": // GROUP:OBJECT or GROUP::ERROR; must follow keeps=
			parts := append(strings.Split(value, ":"), "")
			r := view.Report.Retention
			r.Undeleted = append(r.Undeleted, &nodev1.UndeletedObjects{GroupId: number(parts[0]), Object: parts[1], Error: parts[2]})
		case "reads": // TENANT/KIND/TENANT_MILLICORES/TOTAL_MILLICORES/REFUSED_READS, on a node with 2 cores
			parts := strings.Split(value, "/")
			view.Report.Reads = &nodev1.ReadReport{
				Tenant: parts[0], Kind: parts[1], Millicores: uint32(number(parts[2])), MillicoresAll: uint32(number(parts[3])),
				MillicoresMost: 2000, Refused: number(parts[4]),
			}
		case "version":
			row.Version = value
		case "max":
			row.MaxFormat = uint32(number(value))
		default:
			return fmt.Errorf("unknown key %q", key)
		}
		return nil
	})
	d.Map.Nodes = append(d.Map.Nodes, row)
	if !never {
		d.Nodes[id] = view
	}
	return err
}

// retention parses the value of keeps=, which the package comment explains. An empty value describes a node whose overrides file is
// unusable.
func retention(value string) *nodev1.RetentionReport {
	if value == "" {
		return &nodev1.RetentionReport{Stopped: true, FaultCount: 1, Faults: []string{"no such file"}}
	}
	parts := append(strings.Split(value, "/"), "", "", "", "", "")
	r := &nodev1.RetentionReport{
		DefaultPeriod: int64(span(parts[0])), Tenants: uint32(number(parts[1])), Digest: number(parts[2]), UnchangedFor: int64(span(parts[3])),
		FaultCount: uint32(number(parts[4])), TenantsInDoubt: uint32(number(parts[5])),
	}
	for i := range min(r.FaultCount, 2) {
		r.Faults = append(r.Faults, fmt.Sprintf("line %d is wrong", i+2))
	}
	return r
}

func (d *Drawing) operation(id string, words []string) error {
	o := &clusterv1.Operation{OperationId: number(id), State: clusterv1.Operation_STATE_RUNNING}
	d.Operations = append(d.Operations, o)
	return each(words, func(key, value string) error {
		switch key {
		case "split", "merge":
			o.Kind = clusterv1.Operation_Kind(clusterv1.Operation_Kind_value["KIND_"+strings.ToUpper(key)])
		case "move": // the value is the target group
			o.Kind, o.After = clusterv1.Operation_KIND_MOVE, []*clusterv1.Range{{GroupId: number(value)}}
		case "done", "moved", "given_up":
			o.State = clusterv1.Operation_State(clusterv1.Operation_State_value["STATE_"+strings.ToUpper(key)])
		case "paused":
			o.Paused = true
		case "waits":
			o.Progress = &clusterv1.MoveProgress{Waits: value}
		case "group":
			o.GroupId = number(value)
		case "age":
			o.StartedAt = int64(ago(value))
		default:
			return fmt.Errorf("unknown key %q", key)
		}
		return nil
	})
}
