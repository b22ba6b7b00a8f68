package access

import "strings"

// Open is the role of methods that everybody may call.
const Open Roles = 0

// services maps the prefix of each gRPC service to a function that returns the role that a method requires. In mostly read-only
// services, the role follows from the method's name. That makes a new method safe by default: unless its name looks read-only, it
// needs the stronger role. Longer prefixes come first.
var services = []struct {
	prefix string
	role   func(method string) (Roles, bool)
}{
	{"/grpc.health.v1.Health/", always(Open)},
	{"/skerry.node.v1.NodeService/", always(Node)},
	{"/skerry.admin.v1.AdminService/", reading},
	{"/raft_node.RaftNodeService/", only(map[string]Roles{
		"ReadIndex": Read, "NodeInfo": Read,
		"RemoveNode": Operate, "AddNode": Operate, "DemoteLeader": Operate, "PromoteToLeader": Operate,
	})},
	{"/metastore.v1.MetadataQueryService/", reading},
	{"/metastore.v1.TenantService/", reading},
	{"/skerry.admin.v1.TenantStatsService/", reading},
	{"/metastore.v1.IndexService/", only(map[string]Roles{"AddBlock": Write, "GetBlockMetadata": Read})},
	{"/metastore.v1.CompactionService/", only(map[string]Roles{
		"PollCompactionJobs": Write, "ListCompactionJobs": Read, "DeleteDatasets": Operate,
	})},
}

// MethodRole returns the role that a gRPC method requires, or Open if it requires none. It returns false for methods that nobody
// may call.
func MethodRole(fullMethod string) (Roles, bool) {
	for _, service := range services {
		if method, ok := strings.CutPrefix(fullMethod, service.prefix); ok && method != "" && !strings.Contains(method, "/") {
			return service.role(method)
		}
	}
	return 0, false
}

// always gives every method of a service the same role.
func always(role Roles) func(string) (Roles, bool) {
	return func(string) (Roles, bool) { return role, true }
}

// only returns a function that looks up each method's role in a table. Methods that are not listed are denied.
func only(methods map[string]Roles) func(string) (Roles, bool) {
	return func(method string) (Roles, bool) {
		role, ok := methods[method]
		return role, ok
	}
}

// The names of read-only methods start with one of these prefixes, or end with one of these suffixes.
var (
	readPrefixes = []string{"Get", "List", "Query", "Plan", "Doctor", "Watch", "Describe", "Explain", "Status"}
	readSuffixes = []string{"Status", "State"}
)

// reading requires Read for methods whose name looks read-only, and Operate for all others. A suffix alone is not enough:
// SetState is not read-only.
func reading(method string) (Roles, bool) {
	for _, prefix := range readPrefixes {
		if rest, ok := strings.CutPrefix(method, prefix); ok && (rest == "" || rest[0] >= 'A' && rest[0] <= 'Z') {
			return Read, true
		}
	}
	for _, suffix := range readSuffixes {
		// Accept only known nouns before the suffix. Any other word could be a verb that changes something, as in SetState.
		if noun, ok := strings.CutSuffix(method, suffix); ok &&
			(noun == "Compaction" || noun == "Transfer" || noun == "Cluster" || noun == "Group" || noun == "Node") {
			return Read, true
		}
	}
	return Operate, true
}
