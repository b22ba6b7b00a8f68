package server

import (
	"cmp"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/cmd/internal/server/connections"
	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/internal/cgroup"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// InForce returns a process's settings with the values that apply on this machine. m is nil if the cluster is not known.
func InForce(settings config.Server, m *clusterv1.RangeMap) []config.InForce {
	all := slices.Clone(settings.InForce)
	// apply replaces the value of a setting, or of all settings in a section if the name ends with a dot.
	// A setting that is itself the reason stays as it is.
	apply := func(name, value, why string) {
		for i, s := range all {
			named := s.Name == name || strings.HasSuffix(name, ".") && strings.HasPrefix(s.Name, name)
			if named && s.Value != value && !strings.HasPrefix(why, s.Name+" is") {
				all[i].Value, all[i].Why = value, why
			}
		}
	}
	const automatic, unused = "automatic", "unused"
	limit, limited := cgroup.Find(os.DirFS("/"))
	plan := planMemory(settings, limit, limited)
	low, full := diskOptions(settings.Disk).LimitsAt(nearestExisting(settings.DataDir))
	for name, size := range map[string]int64{
		"store.cache-bytes": plan.StoreCache, "store.memtable-bytes": plan.Memtable, "store.index-cache-bytes": plan.IndexCache,
		"store.memory-bytes": plan.Budget, "limits.max-answers-bytes": plan.Answers, "limits.max-requests-bytes": plan.Requests,
		"disk.low-bytes": int64(low), "disk.full-bytes": int64(full),
	} {
		apply(name, bytesize.Format(size), automatic)
	}
	files := connections.Divide(connections.FilesMax(), settings.ConnectionsMax)
	apply("limits.max-connections", strconv.Itoa(files.Public), "follows the limit of open files")
	apply("node.advertise-address", cmp.Or(settings.NodeAdvertiseAddress, settings.NodeAddress), automatic)
	apply("raft.advertise-address", settings.RaftAdvertised(), automatic)
	for _, pair := range listenAddresses(settings) {
		apply(pair[0], pair[1], "a free port")
	}
	apply("streams.groups", strconv.Itoa(settings.StreamGroupCount()), automatic)
	if m != nil {
		apply("groups", strconv.Itoa(len(m.GetGroups())-1), "the cluster has this many")
		apply("streams.groups", strconv.Itoa(clustersettings.StreamGroups(m)), "the cluster has this many")
	}
	if settings.HasBucket() {
		apply("adaptive-placement.enabled", strconv.FormatBool(settings.SpreadsDatasets()), automatic)
	}
	if settings.HasBucket() && !settings.SpreadsDatasets() {
		apply("adaptive-placement.", unused, "adaptive-placement.enabled is false")
	}
	if !settings.HasBucket() {
		for _, name := range []string{"adaptive-placement.", "objects.", "object-check.", "storage.prefix", "metastore.index.dlq-recovery-check-interval"} {
			apply(name, unused, "there is no bucket")
		}
	}
	if settings.Retention.Interval == 0 {
		for _, name := range []string{"retention-period", "retention-max-stored-bytes", "metastore.index.cleanup-grace-period"} {
			apply(name, unused, "metastore.index.cleanup-interval is 0, so nothing expires")
		}
	}
	return all
}

// inForce is like InForce, with the ports that the process has got.
func (s *server) inForce() []config.InForce {
	settings := s.settings
	for address, listener := range map[*string]net.Listener{
		&settings.GRPCAddress: s.ports.public, &settings.HTTPAddress: s.ports.http,
		&settings.AdminAddress: s.ports.admin, &settings.NodeAddress: s.ports.node,
	} {
		if listener != nil && strings.HasSuffix(*address, ":0") {
			*address = withPort(*address, listener.Addr())
		}
	}
	return InForce(settings, s.routerMap())
}
