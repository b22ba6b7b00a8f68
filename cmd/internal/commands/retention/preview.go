package retention

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

type changeView struct {
	Tenant string `json:"tenant"`
	Limit  string `json:"limit"`
	Before string `json:"before"`
	After  string `json:"after"`
}

type previewView struct {
	Changes []changeView `json:"changes"`
	// Removals has only tenants whose limits change, so that routine expiry does not fail a CI job.
	Removals  []tenantView   `json:"removals"`
	Questions []questionView `json:"questions,omitempty"`
	Notes     []string       `json:"notes"`
}

// preview has the groups plan with other overrides files.
func preview(ctx context.Context, std cli.Streams, c *client.Client, g *client.GroupFlags, args []string, files, tenant string) error {
	parsed, contents, err := overrides.Check(files)
	if err != nil {
		return err
	}
	request := func(ids []uint64) *adminv1.PlanRetentionRequest {
		return &adminv1.PlanRetentionRequest{GroupIds: ids, Overrides: contents}
	}
	response, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.PlanRetention, request)
	if err != nil {
		return err
	}
	return writePreview(std, c, response, tenant, parsed.Notes(0))
}

// writePreview shows what other overrides would change for a tenant, or for all if that is "". It shows nothing unless every
// group has planned with these overrides.
func writePreview(std cli.Streams, c *client.Client, response *adminv1.PlanRetentionResponse, tenant string, notes []string) error {
	v := previewView{Changes: []changeView{}, Removals: []tenantView{}, Notes: append([]string{}, notes...)}
	changes, changed := output.NewGrid("TENANT", "LIMIT", "NOW", "NEW"), map[string]bool{}
	var asked []*nodev1.RetentionQuestion
	others := false
	for _, group := range response.GetGroups() {
		preview := group.GetPlan().GetPreview()
		if preview == nil {
			why := cmp.Or(group.GetError(), "its node or the router has ignored -overrides: upgrade them")
			return fmt.Errorf("group %d has no preview: %s", group.GetGroupId(), output.OneLine(why))
		}
		// Each group lists all changes. The lists differ if the nodes' current files do.
		for _, change := range preview.GetChanges() {
			if tenant == "" || change.Tenant == tenant {
				v.Changes = append(v.Changes, changeView{change.Tenant, change.Limit, change.Before, change.After})
				changed[change.Tenant], changed[""] = true, true
			} else {
				others = true
			}
		}
		if note := "warning: " + output.OneLine(preview.Caveat); preview.Caveat != "" && !slices.Contains(v.Notes, note) {
			v.Notes = append(v.Notes, note)
		}
		asked = append(asked, group.GetPlan().GetQuestions()...)
	}
	if others {
		v.Notes = append(v.Notes, "the limits of other tenants would change: leave out -tenant to see them")
	}
	slices.SortFunc(v.Changes, func(a, b changeView) int {
		return slices.Compare([]string{a.Tenant, a.Limit, a.Before, a.After}, []string{b.Tenant, b.Limit, b.Before, b.After})
	})
	v.Changes = slices.Compact(v.Changes)
	for _, change := range v.Changes {
		changes.Row(change.Tenant, change.Limit, change.Before, change.After)
	}
	removals, sums := output.NewGrid("TENANT", "BLOCKS", "SIZE"), sumTenants(response)
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		if sum := sums[name]; changed[name] && sum.Blocks > 0 {
			v.Removals = append(v.Removals, tenantView{Tenant: name, Blocks: sum.Blocks, ObjectBytes: sum.ObjectBytes})
			removals.Row(cmp.Or(name, "(segments)"), output.Count(sum.Blocks), output.Bytes(sum.ObjectBytes))
		}
	}
	if len(v.Removals) == 0 {
		asked = nil
	}
	v.Questions = questionViews(asked)
	return client.Show(std, c, v, func(w io.Writer) error {
		parts := []func(io.Writer) error{output.Titled("would change", changes), output.Titled("would then be removed", removals),
			output.Titled("would first wait for approval", questionTable(asked)), output.Text("\n")}
		for _, note := range append(v.Notes, "dry run: nothing was changed") {
			parts = append(parts, output.Text(note+"\n"))
		}
		return output.WriteAll(w, parts...)
	}, nil)
}
