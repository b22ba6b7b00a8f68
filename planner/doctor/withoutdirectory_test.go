package doctor

import (
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestHaltedByDisks(t *testing.T) {
	group := &clusterv1.Group{}
	for _, node := range []string{"a", "b", "c"} {
		group.Replicas = append(group.Replicas, &clusterv1.Replica{NodeId: node, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER})
	}
	for name, c := range map[string]struct{ alive, full, want string }{
		"one full disk leaves a quorum":       {"abc", "a", ""},
		"one full disk beside a silent node":  {"ab", "a", "a"},
		"two full disks":                      {"abc", "bc", "bc"},
		"space would not bring a quorum back": {"a", "a", ""},
		"no leader, but for another reason":   {"abc", "", ""},
	} {
		among := func(nodes string) map[string]bool {
			found := map[string]bool{}
			for _, node := range nodes {
				found[string(node)] = true
			}
			return found
		}
		if got := strings.Join(haltedByDisks(group, among(c.alive), among(c.full)), ""); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
