package engine

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

const (
	group = 2 // group 1 is the directory group
	epoch = 1
	// cacheBytes is a node's default cache size.
	cacheBytes = 64 << 20
	bytesMax   = 1 << 30
)

// Machine is a data group with one replica that owns all ranges. It also implements a gRPC client connection, which serves
// metastore.v1 queries in this process.
type Machine struct {
	engine, dir string
	store       *kv.Engine
	machine     *statemachine.Machine
	applied     uint64
}

var _ grpc.ClientConnInterface = (*Machine)(nil)

// Open opens the store in a directory, and starts a state machine on it.
func Open(engine, dir string) (*Machine, error) {
	m := &Machine{engine: engine, dir: dir}
	var err error
	if m.store, err = openStore(engine, dir); err != nil {
		return nil, err
	}
	db, err := m.store.DB(group)
	if err != nil {
		return nil, errors.Join(err, m.store.Close())
	}
	m.machine = statemachine.NewData(db, statemachine.NewCache(cacheBytes))
	if m.applied, err = m.machine.Open(nil); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// Close closes the store.
func (m *Machine) Close() error { return errors.Join(m.machine.Close(), m.store.Close()) }

// Reopen closes the store and opens it again, and returns the duration of each step. After an error the machine is closed.
func (m *Machine) Reopen() (closed, opened time.Duration, err error) {
	began := time.Now()
	if err := m.Close(); err != nil {
		return 0, 0, err
	}
	closed, began = time.Since(began), time.Now()
	again, err := Open(m.engine, m.dir)
	if err != nil {
		return 0, 0, err
	}
	opened = time.Since(began)
	if again.applied != m.applied {
		return 0, 0, errors.Join(fmt.Errorf("the applied index is %d after reopening the store, but was %d before", again.applied, m.applied), again.Close())
	}
	*m = *again
	return closed, opened, nil
}

// Begin initializes the group as the owner of all ranges.
func (m *Machine) Begin() error {
	init := &raftlogv1.InitGroup{ClusterId: "bench", GroupId: group, Ranges: []*clusterv1.Range{
		{RangeId: 1, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, GroupId: group, Epoch: epoch},
		{RangeId: 2, Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, GroupId: group, Epoch: epoch},
	}}
	payload, err := init.MarshalVT()
	if err != nil {
		return err
	}
	entry, err := encode(&raftlogv1.Command{Kind: raftlogv1.Kind_KIND_INIT_GROUP, RequestId: make([]byte, 16), Payload: payload})
	if err != nil {
		return err
	}
	return m.Apply(entry)
}

func add(block *metastorev1.BlockMeta, number uint64) (*raftlogv1.Command, error) {
	payload, err := block.MarshalVT()
	keyspace, point := clusterv1.BlockPoint(block.TenantName(), block.GetShard())
	return &raftlogv1.Command{
		Kind: raftlogv1.Kind_KIND_ADD_BLOCK, RequestId: binary.BigEndian.AppendUint64(make([]byte, 8), number), Payload: payload,
		Range: &clusterv1.RangeRef{Keyspace: keyspace, Lo: point, Hi: point + 1, Epoch: epoch},
	}, err
}

func encode(commands ...*raftlogv1.Command) ([]byte, error) {
	return (&raftlogv1.Entry{ProposedAt: uint64(time.Now().UnixMilli()), Commands: commands}).MarshalVT()
}

// Apply applies an entry. It returns an error if the state machine rejects any of its commands.
func (m *Machine) Apply(entry []byte) error {
	done, err := m.machine.Update([]sm.Entry{{Index: m.applied + 1, Cmd: entry}})
	if err != nil {
		return err
	}
	m.applied++
	var results raftlogv1.Results
	if err := results.UnmarshalVT(done[0].Result.Data); err != nil {
		return err
	}
	for _, r := range results.GetResults() {
		if r.GetStatus() != raftlogv1.Result_STATUS_OK {
			return fmt.Errorf("the state machine rejected an entry: %s: %s", r.GetStatus(), r.GetMessage())
		}
	}
	return nil
}

// Sync makes all applied entries durable.
func (m *Machine) Sync() error { return m.machine.Sync() }

// Save writes a snapshot to a file, as the state machine does for Raft.
func (m *Machine) Save(path string) error {
	prepared, err := m.machine.PrepareSnapshot()
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(file, 1<<20)
	return errors.Join(m.machine.SaveSnapshot(prepared, buffered, nil), buffered.Flush(), file.Sync(), file.Close())
}

// Restore loads a snapshot from a file.
func (m *Machine) Restore(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return m.machine.RecoverFromSnapshot(bufio.NewReaderSize(file, 1<<20), nil)
}

// Invoke serves a query.
func (m *Machine) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	switch request := args.(type) {
	case *metastorev1.QueryMetadataRequest:
		q, err := blockQuery(ctx, request)
		if err != nil {
			return err
		}
		found, err := m.machine.Lookup(statemachine.QueryBlocks(q))
		if err != nil {
			return err
		}
		return decodeBlocks(found.(*nodev1.QueryBlocksResponse), reply.(*metastorev1.QueryMetadataResponse))
	case *metastorev1.QueryMetadataLabelsRequest:
		q, err := blockQuery(ctx, request)
		if err != nil {
			return err
		}
		found, err := m.machine.Lookup(statemachine.QueryLabels(q))
		if err != nil {
			return err
		}
		reply.(*metastorev1.QueryMetadataLabelsResponse).Labels = found.(*nodev1.QueryLabelsResponse).GetLabels()
		return nil
	}
	return status.Errorf(codes.Unimplemented, "the in-process engine does not support %s", method)
}

// NewStream always fails, because streaming calls are not supported.
func (m *Machine) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the in-process engine does not support streaming calls")
}

type query interface {
	GetTenantId() []string
	GetStartTime() int64
	GetEndTime() int64
	GetQuery() string
	GetLabels() []string
}

func blockQuery(ctx context.Context, q query) (statemachine.BlockQuery, error) {
	matchers, err := selector.Parse(q.GetQuery())
	return statemachine.BlockQuery{
		Context: ctx, Tenants: q.GetTenantId(), Start: q.GetStartTime(), End: q.GetEndTime(), Matchers: matchers, Labels: q.GetLabels(), MaxBytes: bytesMax,
		Ranges: []*clusterv1.RangeRef{
			{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: epoch}, {Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, Epoch: epoch},
		},
	}, err
}

// decodeBlocks decodes the blocks of a response, as a gRPC client would.
func decodeBlocks(found *nodev1.QueryBlocksResponse, reply *metastorev1.QueryMetadataResponse) error {
	for _, encoded := range found.GetBlocks() {
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded.GetBlock()); err != nil {
			return err
		}
		reply.Blocks = append(reply.Blocks, block)
	}
	return nil
}
