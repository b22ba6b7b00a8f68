package access

import (
	"cmp"
	"fmt"
	"strings"
)

// Roles is a set of roles.
type Roles uint8

// Each of these constants is a set with a single role.
const (
	// Read allows queries, and reading tenants, the cluster's state and metrics.
	Read Roles = 1 << iota
	// Write allows adding blocks and polling for compaction jobs.
	Write
	// Operate allows changing the cluster, deleting data and profiling the process. It includes Read.
	Operate
	// Node allows the whole node API and Raft connections between nodes, but none of the other APIs.
	Node
)

var roleNames = []struct {
	role Roles
	name string
}{{Read, "read"}, {Write, "write"}, {Operate, "operate"}, {Node, "node"}}

// allow reports whether the set grants the given role, directly or through Operate.
func (r Roles) allow(role Roles) bool {
	if r&Operate != 0 {
		r |= Read
	}
	return r&role != 0
}

// String returns the role names separated by commas, such as "read,write".
func (r Roles) String() string {
	var names []string
	for _, known := range roleNames {
		if r&known.role != 0 {
			names = append(names, known.name)
		}
	}
	return cmp.Or(strings.Join(names, ","), "none")
}

// parseRole returns the role with the given name.
func parseRole(name string) (Roles, error) {
	for _, known := range roleNames {
		if name == known.name {
			return known.role, nil
		}
	}
	return 0, fmt.Errorf("role %.60q: want read, write, operate or node", name)
}
