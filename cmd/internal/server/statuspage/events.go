package statuspage

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/internal/events"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// linesMax limits the tab Events.
const linesMax = 500

// eventList builds the tab Events, newest first.
func (p *Pages) eventList(ctx context.Context, f *frame) *events.Listing {
	group, groupErr := strconv.ParseUint("0"+strings.TrimSpace(f.Param("group")), 10, 64)
	request := &nodev1.ListEventsRequest{
		Node: f.Param("node"), GroupId: group, Tenant: f.Param("tenant"), Kind: f.Param("kind"), Limit: linesMax,
	}
	if groupErr != nil {
		f.badRequest("group must be a number")
	} else if err := findings.SelectEvents(request, f.Param("since"), f.Param("until"), f.Now); err != nil {
		f.badRequest("%v", err)
	}
	if len(f.Errors) > 0 {
		return nil
	}
	list := func(page *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
		return p.admin.ListEvents(ctx, page)
	}
	listing, err := events.Read(list, request, f.Param("all") != "", nil)
	if !f.failed("The events are not known", err) {
		slices.Reverse(listing.Lines)
		slices.Reverse(listing.Events)
	}
	return listing
}
