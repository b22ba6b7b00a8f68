// Package tenantinfo collects what a cluster knows about one tenant. Commands and the status page show the result.
package tenantinfo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/internal/spelling"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// State says what a name stands for. It is empty if a failed call leaves that open.
type State string

// The first state that applies is the tenant's.
const (
	Active     State = "active"
	Deleted    State = "deleted"
	Configured State = "configured"
	Empty      State = "empty"
	Unknown    State = "unknown"
)

// Meaning completes a sentence that starts with the tenant.
func (s State) Meaning() string {
	return map[State]string{
		Active: "has data", Deleted: "was deleted, and has stored nothing since", Configured: "has an entry in the overrides file, but no data",
		Empty: "has no data, but services of it were deleted", Unknown: "is unknown: it has no data, no overrides and no deletion",
	}[s]
}

// NotCovered says what the state of a deletion cannot know.
const NotCovered = "a receipt does not cover old versions that the bucket keeps, ad hoc uploads, or names and labels in backups " +
	"and dead letters"

// Identity is a tenant's state, and the facts that need no count of its blocks.
type Identity struct {
	Name  string
	State State
	// Similar has the nearest known names, if the state is Unknown.
	Similar   []string
	Stats     *metastorev1.TenantStats
	Settings  []Setting
	Deletions *nodev1.ListServiceDeletionsResponse
	// Load lists only this tenant. It is nil if no node has responded.
	Load *nodev1.TenantLoads
	// Missing lists the facts that could not be read.
	Missing []Missing
}

// Setting is the retention period or a limit, as the node that applies it has it.
type Setting struct {
	Name   string  `json:"name"`
	Value  string  `json:"value"`
	Number float64 `json:"number"`
	Source string  `json:"source"`
	// Disagreement names each node that has another value.
	Disagreement []string `json:"disagreement,omitempty"`
}

// Missing says what is not known, and why.
type Missing struct {
	What string
	Err  error
}

// failed notes a missing fact, and reports whether there was an error.
func (t *Identity) failed(what string, err error) bool {
	if err != nil {
		t.Missing = append(t.Missing, Missing{what, err})
	}
	return err != nil
}

// Identify finds out a tenant's state and settings. It takes until the context ends at most.
func Identify(ctx context.Context, conn grpc.ClientConnInterface, name string) *Identity {
	t, admin, tenants := &Identity{Name: name}, adminv1.NewAdminServiceClient(conn), metastorev1.NewTenantServiceClient(conn)
	var calls sync.WaitGroup
	var statsErr, deletionsErr error
	calls.Go(func() {
		response, err := tenants.GetTenant(partial.Refuse(ctx), &metastorev1.GetTenantRequest{TenantId: name})
		t.Stats, statsErr = response.GetStats(), err
	})
	calls.Go(func() {
		t.Deletions, deletionsErr = admin.ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: name})
	})
	activity, err := admin.GetActivity(ctx, &nodev1.ActivityRequest{Tenant: name})
	calls.Wait()
	t.failed("the time range of the tenant's data is not known", statsErr)
	t.failed("the tenant's deletions are not known", deletionsErr)
	t.failed("the tenant's settings and load are not known", err)
	configured, names := t.addNodes(activity.GetNodes())
	switch {
	case t.Stats.GetDataIngested():
		t.State = Active
	case statsErr != nil || deletionsErr != nil:
	case t.Deletions.GetTenant().GetUntil() > 0:
		t.State = Deleted
	case configured:
		t.State = Configured
	case len(t.Deletions.GetDeletions()) > 0:
		t.State = Empty
	case len(t.Settings) > 0:
		known, err := tenants.GetTenants(ctx, &metastorev1.GetTenantsRequest{}, grpc.MaxCallRecvMsgSize(usage.MaxBytes))
		t.failed("the tenants with a similar name are not known", err)
		t.State, t.Similar = Unknown, spelling.Similar(name, append(names, known.GetTenantIds()...))
	}
	return t
}

// addNodes adds the settings and the load that the nodes report. It returns whether an overrides file has the tenant,
// and the similar names in those files.
func (t *Identity) addNodes(nodes []*adminv1.NodeActivity) (configured bool, similar []string) {
	type report struct {
		node string
		*nodev1.TenantSetting
	}
	var names []string
	var loads []*nodev1.TenantLoads
	reports := map[string][]report{}
	for _, node := range nodes {
		id, has := output.Short(node.GetNodeId()), node.GetActivity().GetTenantSettings()
		if has == nil {
			t.failed("the settings and the load on node "+id+" are not known", errors.New(node.GetError()))
			continue
		}
		configured, similar = configured || has.Configured, append(similar, has.Similar...)
		loads = append(loads, node.GetActivity().GetTenants())
		t.Load = nodev1.SumTenantLoads(1, loads...)
		for _, setting := range has.Settings {
			if reports[setting.Name] == nil {
				names = append(names, setting.Name)
			}
			reports[setting.Name] = append(reports[setting.Name], report{id, setting})
		}
	}
	for _, name := range names {
		// The nodes are sorted, so the choice does not change between calls, even if no node applies the value.
		chosen := reports[name][max(0, slices.IndexFunc(reports[name], report.GetApplied))]
		setting := Setting{Name: name, Value: chosen.Value, Number: chosen.Number, Source: chosen.Source}
		for _, other := range reports[name] {
			if other.Value != chosen.Value {
				setting.Disagreement = append(setting.Disagreement, "node "+other.node+" has "+other.Value)
			}
		}
		t.Settings = append(t.Settings, setting)
	}
	return configured, similar
}

// Setting returns the setting with the given key of the overrides file. It is zero if no node has reported it.
func (t *Identity) Setting(name string) Setting {
	if at := slices.IndexFunc(t.Settings, func(s Setting) bool { return s.Name == name }); at >= 0 {
		return t.Settings[at]
	}
	return Setting{}
}

// Origin returns the source of the setting's value, and any disagreement about it.
func (s Setting) Origin() string {
	if len(s.Disagreement) == 0 {
		return s.Source
	}
	return s.Source + "; the nodes disagree: " + strings.Join(s.Disagreement, ", ")
}

// Retention returns the tenant's period and size limit with their sources, and its state unless it has data.
func (t *Identity) Retention() (lines string) {
	if t.State != Active && t.State != "" {
		lines = t.Summary() + "\n"
	}
	for _, s := range t.Settings[:min(len(t.Settings), 2)] { // Nodes report these two first.
		lines += fmt.Sprintf("%s: %s; source: %s\n", s.Name, s.Value, output.OneLine(s.Origin()))
	}
	return lines
}

// Summary states what is known of the name. It is meant for a tenant whose data was looked for in vain.
func (t *Identity) Summary() string {
	return fmt.Sprintf("tenant %q %s%s", t.Name, cmp.Or(t.State.Meaning(), "has no data"), nearest(t.Similar))
}

func nearest(names []string) string {
	if len(names) == 0 {
		return ""
	}
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, fmt.Sprintf("%q", name))
	}
	return "; nearest: " + strings.Join(quoted, ", ")
}
