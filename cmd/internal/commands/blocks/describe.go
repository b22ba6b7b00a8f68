package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
)

// describedServices is the number of services that a description lists.
const describedServices = 10

func tenantsDescribeCommand() cli.Command {
	return cli.Command{
		Name: "tenants describe", Args: "TENANT", Summary: "show a tenant's retention, limits, size, placement, load and deletions",
		Detail: `Each limit has the value in force and its source. If the nodes disagree, the value is that of the
node that applies it, and the other values are named. A tenant that was deleted, or that has only an entry
in the overrides file, is described like any other. The exit code is 1 if the name is unknown, or if
some facts could not be read within -timeout.
`,
		Setup: setUpDescribe,
	}
}

func setUpDescribe(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" || !utf8.ValidString(args[0]) {
			return flags.Usagef("give one tenant, in valid UTF-8")
		}
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		limited, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		d := tenantinfo.Describe(limited, conn, args[0], describedServices)
		err = c.Missing(ctx, d.Identity)
		switch {
		case d.State == tenantinfo.Unknown:
			return errors.New(d.Summary())
		case d.State == "" && len(d.Settings) == 0:
			return err
		}
		return client.Show(std, c, newDescriptionView(d), func(w io.Writer) error { return writeDescription(w, d) }, err)
	}
}

// descriptionView is the JSON form of a description. A fact is null if it does not apply, or if Missing names it.
type descriptionView struct {
	Tenant       string               `json:"tenant"`
	State        tenantinfo.State     `json:"state"`
	Settings     []tenantinfo.Setting `json:"settings"`
	Stats        *tenantStats         `json:"stats"`
	Size         *sizeView            `json:"size"`
	Services     []describedService   `json:"services"`
	MoreServices uint64               `json:"more_services"`
	GroupIDs     []uint64             `json:"group_ids"`
	Isolated     bool                 `json:"isolated"`
	Shards       *tenantinfo.Shards   `json:"shards"`
	Load         *tenantLoadView      `json:"load"`
	LoadSeconds  float64              `json:"load_window_seconds"`
	Deletions    []serviceDeletion    `json:"deletions"`
	Missing      []string             `json:"missing,omitempty"`
}

type describedService struct {
	Service string `json:"service"`
	*sizeView
	Deleted bool `json:"deleted,omitempty"`
}

func newDescriptionView(d *tenantinfo.Description) descriptionView {
	view := descriptionView{
		Tenant: d.Name, State: d.State, Settings: d.Settings, Services: []describedService{}, MoreServices: d.MoreServices,
		GroupIDs: d.Groups, Isolated: d.Isolated, Shards: d.Shards, Deletions: []serviceDeletion{},
		LoadSeconds: time.Duration(d.Load.GetWindow()).Round(time.Second).Seconds(),
	}
	if d.Stats.GetDataIngested() {
		view.Stats = newTenantStats(d.Stats)
	}
	if d.Size != nil {
		view.Size = newSizeView(d.Size)
	}
	for _, service := range d.Services {
		view.Services = append(view.Services, describedService{service.Service, newSizeView(service), d.Deletions.Hidden(service.Service)})
	}
	for _, load := range d.Load.GetTenants() {
		load.GroupIds, load.Isolated = d.Groups, d.Isolated
		view.Load = new(newTenantLoadView(load))
	}
	for _, deletion := range d.Deletions.All() {
		view.Deletions = append(view.Deletions, deletionOf(deletion))
	}
	for _, missing := range d.Missing {
		view.Missing = append(view.Missing, missing.What)
	}
	return view
}

func writeDescription(w io.Writer, d *tenantinfo.Description) error {
	head := fmt.Sprintf("%-12s%s\n", "tenant:", output.Printable(strings.ReplaceAll(d.Name, "\n", `\n`)))
	for _, fact := range d.Facts() {
		head += fmt.Sprintf("%-12s%s\n", fact.Name+":", output.Printable(fact.Text))
	}
	settings := output.NewGrid("SETTING", "VALUE", "SOURCE")
	for _, s := range d.Settings {
		settings.Row(s.Name, s.Value, s.Origin())
	}
	parts := []func(io.Writer) error{output.Text(head)}
	if len(d.Settings) > 0 {
		parts = append(parts, output.Titled("retention and limits", settings))
	}
	view := newDescriptionView(d)
	services, deletions := output.NewGrid("SERVICE", "BLOCKS", "SIZE", "LAST DAY"), output.NewGrid("SERVICE", "DELETED UNTIL", "STATE")
	for _, s := range view.Services {
		name := cmp.Or(s.Service, "(index and metadata)")
		if s.Deleted {
			name += " (deleted)"
		}
		services.Row(name, s.Blocks, s.Bytes, s.LastDay)
	}
	if d.MoreServices > 0 {
		services.Row(fmt.Sprintf("(%d more)", d.MoreServices))
	}
	if len(d.Services) > 0 {
		parts = append(parts, output.Titled("largest services", services))
	}
	for i, deletion := range d.Deletions.All() {
		deletions.Row(cmp.Or(deletion.Service, "(whole tenant)"), view.Deletions[i].Until, deletion.State()+deletion.Estimate())
	}
	if d.Deletions != nil {
		parts = append(parts, output.Titled("deletions", deletions))
	}
	return output.WriteAll(w, parts...)
}
