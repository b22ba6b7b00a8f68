package statemachine

import (
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// Each update reuses the state that the previous update cached, unless the previous update failed. With NoMemory nothing is cached.
func TestWhatIsRemembered(t *testing.T) {
	whole := &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, Epoch: 1}
	segment := &metastorev1.BlockMeta{Id: "01JGJFGR480W3GE1R70W3GE1R7", StringTable: []string{""}}
	for _, off := range []bool{false, true} {
		cache := NewCache(1 << 20)
		m := NewData(kvtest.DB(t, 1), cache)
		if off {
			m.NoMemory()
		}
		index := uint64(0)
		remembers := func(kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) (group, shards bool) {
			t.Helper()
			encoded, err := payload.MarshalVT()
			if err != nil {
				t.Fatal(err)
			}
			entry := &raftlogv1.Entry{Commands: []*raftlogv1.Command{{Kind: kind, Payload: encoded, Range: whole}}}
			if encoded, err = entry.MarshalVT(); err != nil {
				t.Fatal(err)
			}
			index++
			_, err = m.Update([]sm.Entry{{Index: index, Cmd: encoded}})
			if failed := err != nil; failed != (kind == 99) {
				t.Fatal(err)
			}
			return m.memory.group != nil, cache.Bytes() > 0
		}
		rows := []*clusterv1.Range{{RangeId: 1, Keyspace: whole.GetKeyspace(), GroupId: 1, Epoch: 1}}
		if group, _ := remembers(raftlogv1.Kind_KIND_INIT_GROUP, &raftlogv1.InitGroup{GroupId: 1, ClusterId: "c", Ranges: rows}); group == off {
			t.Errorf("off is %t, and the group is remembered: %t", off, group)
		}
		if group, shards := remembers(raftlogv1.Kind_KIND_ADD_BLOCK, segment); group == off || shards == off {
			t.Errorf("off is %t, and what is remembered of group and shards: %t, %t", off, group, shards)
		}
		if group, shards := remembers(99, segment); group || shards {
			t.Errorf("after a failure group and shards are remembered: %t, %t", group, shards)
		}
	}
}

// OutlineAll gives even the tenants with one shard an outline.
func (m *Machine) OutlineAll() {
	m.memory.wide = 1
	m.memory.forget()
}
