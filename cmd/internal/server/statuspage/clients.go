package statuspage

import (
	"cmp"
	"slices"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// clientsPerRole is also the most that one router reports.
const clientsPerRole = 50

// roleView lists the clients of one of Pyroscope's components.
type roleView struct {
	Title   string
	Clients []*nodev1.ServedClient
	// Full is set if there may be more clients.
	Full bool
}

// rolesOf combines the clients of this process and of the routers in the nodes.
func rolesOf(activity *adminv1.GetActivityResponse) []roleView {
	if activity == nil {
		return nil
	}
	all := slices.Clone(activity.GetCallFailures().GetClients())
	for _, node := range activity.GetNodes() {
		all = append(all, node.GetActivity().GetCallFailures().GetClients()...)
	}
	all = nodev1.LatestClients(all, clientsPerRole)
	slices.SortFunc(all, func(a, b *nodev1.ServedClient) int { return cmp.Compare(a.GetClient(), b.GetClient()) })
	view := func(title string, role nodev1.ServedClient_Role) roleView {
		clients := slices.DeleteFunc(slices.Clone(all), func(c *nodev1.ServedClient) bool { return c.GetRole() != role })
		return roleView{title, clients, len(clients) == clientsPerRole}
	}
	return []roleView{
		view("Segment-writers", nodev1.ServedClient_ROLE_WRITER),
		view("Query-frontends", nodev1.ServedClient_ROLE_FRONTEND),
		view("Compaction-workers", nodev1.ServedClient_ROLE_WORKER),
	}
}
