package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// ownerName is the name of the bucket's owner record. A Skerry cluster has objects deleted only while this record names the cluster.
const ownerName = "skerry-owner.json"

// ownerRecord is the part of the owner record that a mirror reads and writes.
type ownerRecord struct {
	ClusterID string    `json:"cluster_id"`
	Since     time.Time `json:"since"`
	Reason    string    `json:"reason,omitempty"`
	Mirror    bool      `json:"mirror,omitempty"`
	// Incomplete is set until the target has all blocks, and again if the mirror needs an operator. skerry doctor shows it.
	Incomplete bool `json:"incomplete,omitempty"`
	// Finished repeats that field of the state object, where a late write of an earlier state could clear it.
	Finished bool `json:"finished,omitempty"`
	// Released marks the record of a mirror that could not start. Deleting the record would not be enough, because nodes remember a vanished one.
	Released bool `json:"released,omitempty"`
}

func newOwnerRecord(id string) ownerRecord {
	return ownerRecord{ClusterID: id, Since: time.Now().UTC().Truncate(time.Second), Reason: "skerry mirror", Mirror: true, Incomplete: true}
}

// holders returns the nodes that report the mirror with the given id as the bucket's owner, and the live nodes that do not.
func (m *Mirror) holders(ctx context.Context, id string) (holding, others []string, err error) {
	response, err := m.skerry.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	for _, node := range response.GetState().GetNodes() {
		bucket := node.GetReport().GetBucket()
		if bucket.GetMirror() && bucket.GetOwner() == id {
			holding = append(holding, node.GetNodeId())
		} else if node.GetAlive() {
			others = append(others, node.GetNodeId())
		}
	}
	return holding, others, err
}

// mayReclaim returns nil if a mirror may rewrite its owner record after the record has vanished, for example through a lifecycle
// rule. That is safe while all live nodes still report the mirror as the owner, because nobody has then taken the bucket over.
func (m *Mirror) mayReclaim(ctx context.Context, id string) error {
	holding, others, err := m.holders(ctx, id)
	if err == nil && (len(holding) == 0 || len(others) > 0) {
		err = fmt.Errorf("%s has vanished, and not all of Skerry's nodes confirm that it named this mirror; see: skerry doctor", ownerName)
	}
	return err
}

// Nodes read the owner record every readInterval, and report within reportDelay what they have read.
const readInterval, reportDelay, releaseTimeout = 10 * time.Second, 3 * time.Second, 20 * time.Second

// earlier holds the contents of the objects that the start of a mirror replaces. Each is nil if there was none.
type earlier struct {
	owner, state []byte
	// remembered is the owner record that the nodes obey while the bucket has none.
	remembered []byte
}

// rememberedOwner returns the last owner record that Skerry's nodes have seen, or nil.
func (m *Mirror) rememberedOwner(ctx context.Context) ([]byte, error) {
	response, err := m.skerry.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	var newest *nodev1.OwnerMemory
	for _, node := range response.GetState().GetNodes() {
		if memory := node.GetReport().GetOwnerMemory(); memory.GetSeenAt() > newest.GetSeenAt() {
			newest = memory
		}
	}
	return newest.GetRecord(), err
}

// withdraw undoes the start of a mirror, in the bucket and in the memory of the nodes.
func (m *Mirror) withdraw(ctx context.Context, id string, was earlier) error {
	err := m.withdrawOwner(ctx, id, was)
	if was.state != nil {
		return errors.Join(err, m.options.Bucket.Put(ctx, stateName, was.state))
	}
	return errors.Join(err, m.remove(ctx, stateName))
}

func (m *Mirror) withdrawOwner(ctx context.Context, id string, was earlier) (err error) {
	if was.owner != nil {
		return m.options.Bucket.Put(ctx, ownerName, was.owner)
	}
	// Nodes remember a record that vanishes, so they must first read what they are to remember. That includes the nodes
	// of the remembered owner, which this command cannot ask.
	content, pause := was.remembered, readInterval+reportDelay
	if len(content) == 0 {
		released := newOwnerRecord(id)
		released.Released = true
		pause = reportDelay
		if content, err = json.Marshal(released); err != nil {
			return err
		}
	}
	if err := m.options.Bucket.Put(ctx, ownerName, content); err != nil {
		return err
	}
	// Delete the record once the nodes have read it, because nodes of older releases suspend their work on the bucket for as long as it exists.
	for started := time.Now(); time.Since(started) < releaseTimeout; {
		if err := sleep(ctx, pause); err != nil {
			return err
		}
		if holding, _, err := m.holders(ctx, id); err == nil && len(holding) == 0 {
			break
		}
	}
	if now, err := readJSON(ctx, m.options.Bucket, ownerName, &ownerRecord{}); err != nil || !bytes.Equal(now, content) {
		return err
	}
	return m.remove(ctx, ownerName)
}

func (m *Mirror) remove(ctx context.Context, name string) error {
	if err := m.options.Bucket.Delete(ctx, name); !errors.Is(err, objects.ErrNotFound) {
		return err
	}
	return nil
}
