package receive

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/actorheader"
	"github.com/skerrydb/skerry/internal/reasons"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func TestOnlyKnownClientsAreLockedOut(t *testing.T) {
	const query, add = metastorev1.MetadataQueryService_QueryMetadata_FullMethodName, metastorev1.IndexService_AddBlock_FullMethodName
	frontend, writer := use{Client{"a", "frontend"}, query}, use{Client{"a", "writer"}, add}
	for name, test := range map[string]struct {
		rejected Client
		// idle is the time between the last query and the first rejection.
		idle   time.Duration
		served []use
		want   string
	}{
		"a stranger":                      {Client{"b", ""}, 0, nil, ""},
		"a stranger on a known host":      {Client{"a", ""}, 0, []use{frontend, writer}, ""},
		"the same, beside an idle client": {Client{"a", ""}, time.Hour, []use{writer}, ""},
		"an impostor":                     {Client{"b", "frontend"}, 0, []use{frontend}, ""},
		"a client of long ago":            {Client{"b", "frontend"}, 2 * knownFor, nil, ""},
		"a new pod":                       {Client{"b", "frontend"}, time.Hour, []use{writer}, "QueryMetadata"},
		"one program of a host":           {Client{"a", ""}, 0, []use{writer}, "QueryMetadata"},
		"a whole host":                    {Client{"a", "renamed"}, time.Hour, nil, "AddBlock QueryMetadata"},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := NewBudget(1<<20, zap.NewNop())
			b.failures.remember(frontend, false)
			b.failures.remember(writer, false)
			time.Sleep(test.idle)
			for range 30 {
				time.Sleep(time.Second)
				b.CountRefused(test.rejected, "", reasons.Handshake("x509"))
				for _, u := range test.served {
					b.failures.remember(u, false)
				}
			}
			if got := strings.Join(slices.Sorted(slices.Values(b.Failures().Methods)), " "); got != test.want {
				t.Errorf("%s: %q fail, want %q", name, got, test.want)
			}
		})
	}
}

func TestReportNamesTheWorstClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1<<20, zap.NewNop())
		for n := range 2 * clientsMax {
			b.CountRefused(Client{Host: fmt.Sprint(max(n, 9))}, "AddBlock", reasons.Handshake("x509"))
		}
		calls, sum := map[string]uint64{}, uint64(0)
		for _, o := range b.Failures().Outcomes {
			calls[o.Client] = o.Calls
			sum += o.Calls
		}
		if len(calls) > clientsShown+1 || calls["9"] != 10 || sum != 2*clientsMax {
			t.Error(calls)
		}
	})
}

func TestCommandsAreNotListedAsFrontends(t *testing.T) {
	const query = metastorev1.MetadataQueryService_QueryMetadata_FullMethodName
	command := metadata.NewIncomingContext(t.Context(), metadata.Pairs(actorheader.Name, "root"))
	var f failures
	f.succeeded(command, query)
	if got := f.served(); len(got) != 0 {
		t.Errorf("after a command's query the clients are %v, want none", got)
	}
	f.succeeded(t.Context(), query)
	f.succeeded(command, query)
	if got := f.served(); len(got) != 1 {
		t.Errorf("with a frontend on the command's host the clients are %v, want one", got)
	}
}
