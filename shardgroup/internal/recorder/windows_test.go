package recorder

import (
	"encoding/json"
	"testing"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
)

// Release 0.8.0 drops a window from a record, and then compares the id of the rest with the object's name.
func TestOnlyAWindowChangesTheIDOfADeletion(t *testing.T) {
	idOf := func(from, to int64) string {
		deletion := records.DeletionOf(&raftlogv1.DeletedService{Tenant: "shop", Service: "cart", Until: 9, From: from, To: to})
		content, err := json.Marshal(records.Record{Deletion: &deletion})
		var read records.Record
		if err != nil || json.Unmarshal(content, &read) != nil || records.DeletionOf(read.Deletion.Message()) != deletion {
			t.Fatalf("%v is stored as %s: %v", deletion, content, err)
		}
		return read.ID()
	}
	const released = "deletion-ec7470f0923a9cbf2614"
	ids := map[string]bool{idOf(0, 0): true, idOf(0, 2): true, idOf(1, 2): true, idOf(1, 3): true}
	if len(ids) != 4 || idOf(0, 0) != released {
		t.Errorf("the ids are %v, want four, and %s without a window", ids, released)
	}
}
