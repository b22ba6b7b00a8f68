package backups

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// look holds the arguments of a command that reads or changes a backup location and needs no cluster.
type look struct {
	std    cli.Streams
	places backup.Places
	name   string
	format *flags.Choice
}

func looking(argument string, do func(context.Context, look) error, moreFormats ...string) func(*flag.FlagSet) cli.Action {
	return func(set *flag.FlagSet) cli.Action {
		l := look{places: config.PlaceFlags(set), format: client.FormatFlag(set, moreFormats...)}
		return func(ctx context.Context, std cli.Streams, args []string) error {
			if len(args) != 1 {
				return flags.Usagef("want one %s", argument)
			}
			l.std, l.name = std, args[0]
			return do(ctx, l)
		}
	}
}

func (l look) write(document any, text func(io.Writer) error) error {
	return client.Show(l.std, &client.Client{Format: l.format}, document, text, nil)
}

func (l look) say(document any, format string, args ...any) error {
	return l.write(document, output.Text(output.OneLine(fmt.Sprintf(format, args...))+"\n"))
}

// view describes a backup. The order of its fields is part of the JSON output format.
type view struct {
	ID          string      `json:"id"`
	Name        string      `json:"name"`
	Cluster     string      `json:"cluster_id"`
	Kind        string      `json:"kind"`
	TakenAt     time.Time   `json:"taken_at,omitzero"`
	Release     string      `json:"release"`
	Blocks      uint64      `json:"blocks"`
	Bytes       uint64      `json:"bytes"`
	StoredBytes uint64      `json:"stored_bytes"`
	NewBytes    uint64      `json:"new_bytes"`
	Groups      []groupView `json:"groups,omitempty"`
	Error       string      `json:"error,omitempty"`
}

type groupView struct {
	Group  uint64 `json:"group_id"`
	Node   string `json:"node_id"`
	Entry  uint64 `json:"log_entry"`
	Blocks uint64 `json:"blocks"`
	Tables int    `json:"tables"`
	Bytes  uint64 `json:"bytes"`
}

func viewOf(b backup.Backup) view {
	v := view{
		ID: b.GetId(), Name: b.Name(), Cluster: b.Cluster(), Kind: strings.ToLower(strings.TrimPrefix(b.GetKind().String(), "KIND_")),
		TakenAt: time.Unix(0, b.GetTakenAt()).UTC(), Release: b.GetVersion(), StoredBytes: b.GetStoredBytes(), NewBytes: b.GetNewBytes(),
	}
	v.Blocks, v.Bytes = backup.Sum(b.Tables())
	for _, part := range b.GetParts() {
		g := part.GetGroup()
		blocks, bytes := backup.Sum(part.GetTables())
		v.Groups = append(v.Groups, groupView{g.GetGroupId(), g.GetNodeId(), g.GetApplied(), blocks, len(part.GetTables()), bytes})
	}
	return v
}

func list(ctx context.Context, l look) error {
	store, err := l.places.Existing(l.name)
	if err != nil {
		return err
	}
	entries, unread := store.List(ctx)
	if unread != nil && len(entries) == 0 {
		return unread
	}
	views, rows := []view{}, output.NewGrid("ID", "AGE", "CLUSTER", "KIND", "BLOCKS", "STORED", "NEW")
	for _, e := range entries {
		b, err := store.Open(ctx, e)
		if errors.Is(err, objects.ErrNotFound) {
			continue // the backup was removed after it was listed
		}
		if err != nil {
			views, unread = append(views, view{ID: e.ID, Cluster: e.Cluster, Error: err.Error()}), err
			rows.Row(e.ID, "", e.Cluster, "unreadable", "", "", "")
			continue
		}
		v := viewOf(b)
		v.Groups = nil
		views = append(views, v)
		rows.Row(v.ID, output.Span(time.Since(v.TakenAt)), v.Cluster, v.Kind, v.Blocks, output.Bytes(v.StoredBytes), output.Bytes(v.NewBytes))
	}
	if err := l.write(views, rows.Write); err != nil {
		return err
	}
	return unread
}

func show(ctx context.Context, l look) error {
	b, err := l.places.Backup(ctx, l.name)
	if err != nil {
		return err
	}
	v := viewOf(b)
	about, groups := output.NewGrid("backup", v.Name), output.NewGrid("GROUP", "FROM NODE", "LOG ENTRY", "BLOCKS", "TABLES", "SIZE")
	about.Row("kind", v.Kind)
	about.Row("taken", fmt.Sprintf("%s, %s ago, by release %s", v.TakenAt.Format(time.RFC3339), output.Span(time.Since(v.TakenAt)), v.Release))
	about.Row("cluster", fmt.Sprintf("%s, data format %d", v.Cluster, b.GetMap().GetCluster().FormatOrFirst()))
	about.Row("holds", fmt.Sprintf("%s in %s; %s stored, %s of it new", output.Plural(v.Blocks, "block"), output.Size(v.Bytes),
		output.Size(v.StoredBytes), output.Size(v.NewBytes)))
	if n := len(b.GetMissing()); n > 0 {
		about.Row("lacks", output.Plural(uint64(n), "range")+" that had no surviving replica")
	}
	for _, g := range v.Groups {
		groups.Row(g.Group, output.Short(g.Node), g.Entry, g.Blocks, g.Tables, output.Size(g.Bytes))
	}
	return l.write(v, func(w io.Writer) error { return output.WriteAll(w, about.Write, output.Titled("groups", groups)) })
}

func verify(ctx context.Context, l look) error {
	b, err := l.places.Backup(ctx, l.name)
	if err != nil {
		return err
	}
	if err := cli.ShowProgress(l.std, func(progress backup.Progress) error { return b.Verify(ctx, progress) }); err != nil {
		return operation.Interrupted(ctx, err)
	}
	v := viewOf(b)
	return l.say(v, "%s is intact: %s with %s", v.Name, output.Plural(uint64(len(b.Tables())), "table"), output.Plural(v.Blocks, "block"))
}

// The object removedName of a place lists the ids of the last removedMax backups that this command has removed there. It tells a
// repeated removal from a mistyped id.
const removedName, removedMax = "removed-backups", 100

func setUpRemove(set *flag.FlagSet) cli.Action {
	dryRun := set.Bool("dry-run", false, "only show what would be removed")
	return looking("LOCATION/ID", func(ctx context.Context, l look) error { return remove(ctx, l, *dryRun) })(set)
}

func remove(ctx context.Context, l look, dryRun bool) error {
	place, id := backup.SplitName(l.name)
	if id == "" {
		return flags.Usagef("%q does not end with a backup id: want LOCATION/ID", l.name)
	}
	store, err := l.places.Existing(place)
	if err != nil {
		return err
	}
	content, _ := store.Bucket.Get(ctx, removedName, 1<<16) // Without the list, only a repeated removal fails.
	removed := strings.Fields(string(content))
	e, err := store.Find(ctx, id)
	document := struct {
		view
		operation.Preview
	}{view{ID: id, Name: l.name, Cluster: e.Cluster}, operation.PreviewOf(dryRun, err == nil)}
	switch {
	case errors.Is(err, backup.ErrNoBackup) && slices.Contains(removed, id):
		return l.say(document, "nothing to do: %s was removed already", l.name)
	case err != nil:
		return err
	case dryRun:
		return l.say(document, "would remove %s, and the files that no other backup uses; nothing was changed", l.name)
	}
	if err := cli.ShowProgress(l.std, func(progress backup.Progress) error { return store.Remove(ctx, e, progress) }); err != nil {
		return operation.Interrupted(ctx, err)
	}
	removed = append(removed[max(0, len(removed)+1-removedMax):], id)
	_ = store.Bucket.Put(ctx, removedName, []byte(strings.Join(removed, "\n")+"\n")) // The removal is complete without it.
	return l.say(document, "removed %s", l.name)
}
