package client

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strconv"
	"strings"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// GroupsHelp is appended to the help of commands that query groups.
const GroupsHelp = `The router queries all groups, or those given with -group. If a group does not respond, it is
listed with the error and the exit code is 1. The results of the other groups are still shown.
`

// GroupFlags holds the flags of commands that query groups.
type GroupFlags struct {
	names flags.List
	Limit uint
}

// GroupIDFlag declares the flag -group.
func GroupIDFlag(set *flag.FlagSet) *GroupFlags {
	g := &GroupFlags{Limit: 1} // Without the flag -limit, the value must still be valid.
	set.Var(&g.names, "group", "`GROUP` query only this group; may be repeated or comma separated")
	return g
}

// GroupListFlags declares -group, and -limit for the number of items that each group may list.
func GroupListFlags(set *flag.FlagSet) *GroupFlags {
	g := GroupIDFlag(set)
	set.UintVar(&g.Limit, "limit", 100, "`N` maximum number of items for each group, 1 to 10000")
	return g
}

func (g *GroupFlags) ids() ([]uint64, error) {
	var ids []uint64
	for _, name := range g.names {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil || id == 0 {
			return nil, flags.Usagef("-group is %q: want the number of a group; see: skerry status", name)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// FailedGroups collects the groups that did not respond. It provides a table of them, and an error that marks the output as incomplete.
type FailedGroups struct {
	Asked int
	Table *output.Grid
}

// NewFailedGroups returns an empty FailedGroups.
func NewFailedGroups() *FailedGroups { return &FailedGroups{Table: output.NewGrid("GROUP", "ERROR")} }

// Record stores a group's error text, which is empty on success. It reports whether the group responded.
func (s *FailedGroups) Record(group uint64, fault string) bool {
	s.Asked++
	if fault != "" {
		s.Table.Row(group, output.OneLine(fault))
	}
	return fault == ""
}

// Write lists the groups that did not respond, if there are any.
func (s *FailedGroups) Write(w io.Writer) error {
	if len(s.Table.Rows) == 0 {
		return nil
	}
	return output.WriteAll(w, output.Text("\ndid not answer:\n\n"), s.Table.Write)
}

// Err returns an error unless all groups responded.
func (s *FailedGroups) Err() error { return operation.Unanswered(len(s.Table.Rows), s.Asked) }

// TruncatedGroups holds the groups whose lists were truncated.
type TruncatedGroups []string

// Note records the group if its list was truncated.
func (c *TruncatedGroups) Note(group uint64, truncated bool) {
	if truncated {
		*c = append(*c, strconv.FormatUint(group, 10))
	}
}

// Advice returns a function that explains how to see the rest of the truncated lists, if there are any.
func (c TruncatedGroups) Advice(limit uint) func(io.Writer) error {
	if len(c) == 0 {
		return output.Text("")
	}
	remedy := "the rest cannot be listed"
	if limit < 10_000 {
		remedy = fmt.Sprintf("see more with: -limit %d -group %s", min(10*limit, 10_000), strings.Join(c, ","))
	}
	return output.Textf("\nThe list is truncated for %s; %s\n", output.Plural(uint64(len(c)), "group"), remedy)
}

// AskOperator calls a method of the admin API for the groups that the flags select.
func AskOperator[Request, Response any](ctx context.Context, c *Client, g *GroupFlags, args []string,
	method func(adminv1.AdminServiceClient, context.Context, *Request, ...grpc.CallOption) (*Response, error), request func([]uint64) *Request,
) (*Response, error) {
	if len(args) > 0 {
		return nil, flags.Usagef("unexpected argument %q", args[0])
	}
	ids, err := g.ids()
	if err != nil {
		return nil, err
	}
	if g.Limit < 1 || g.Limit > 10_000 {
		return nil, flags.Usagef("-limit is %d: want 1 to 10000", g.Limit)
	}
	return AskAdmin(ctx, c, method, request(ids))
}

// AskAdmin connects, and makes one call of the admin API.
func AskAdmin[Request, Response any](ctx context.Context, c *Client,
	method func(adminv1.AdminServiceClient, context.Context, *Request, ...grpc.CallOption) (*Response, error), request *Request,
) (*Response, error) {
	conn, err := c.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return Call(ctx, c, func(ctx context.Context, request *Request, options ...grpc.CallOption) (*Response, error) {
		return method(adminv1.NewAdminServiceClient(conn), ctx, request, options...)
	}, request)
}
