package scenario

import (
	"math/rand/v2"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
)

// Kind is a named type of query, with the variants that are sent round-robin.
type Kind struct {
	Name string
	// Labels is set if the queries ask for label sets instead of blocks.
	Labels  bool
	Queries []check.Query
}

const (
	poolSize = 8
	hour     = int64(time.Hour / time.Millisecond)
)

// Kinds returns the queries of the standard suite. The first variant of each kind covers the most recent time range, and the others
// cover random time ranges. If the workload has a large tenant, the kind tenant-24h queries that tenant, and the other single-tenant
// kinds query other tenants.
func Kinds(g *generate.Generator) []Kind {
	draw := rand.New(rand.NewPCG(g.Settings().Seed, 1))
	rare := []check.Matcher{{Name: generate.LabelUnsymbolized, Value: "true"}}
	kinds := []Kind{
		{Name: "tenant-1h-service"}, {Name: "tenant-24h"}, {Name: "tenant-7d-rare"}, {Name: "tenants-6h"}, {Name: "labels-24h", Labels: true},
	}
	for k := range kinds {
		for n := range poolSize {
			among := g.Tenants()
			if g.Settings().LargeTenant > 0 {
				among = among[1:]
				if kinds[k].Name == "tenant-24h" {
					among = g.Tenants()[:1]
				}
			}
			one := among[draw.IntN(min(5, len(among))):][:1]
			var q check.Query
			switch kinds[k].Name {
			case "tenant-1h-service":
				q = window(g, draw, n, 1*hour)
				service := g.Services()[draw.IntN(min(5, len(g.Services())))]
				q.Tenants, q.Matchers, q.Labels = one, []check.Matcher{{Name: generate.LabelService, Value: service}}, []string{generate.LabelUnsymbolized}
				if g.Settings().Shape.Indexed() {
					q = check.ServiceQuery(one, q.From, q.To, service)
				}
			case "tenant-24h":
				q = window(g, draw, n, 24*hour)
				q.Tenants = one
			case "tenant-7d-rare":
				q = window(g, draw, n, 7*24*hour)
				q.Tenants, q.Matchers, q.Labels = one, rare, []string{generate.LabelService}
			case "tenants-6h":
				q = window(g, draw, n, 6*hour)
				q.Tenants = g.Tenants()[:min(10, len(g.Tenants()))]
			case "labels-24h":
				q = window(g, draw, n, 24*hour)
				q.Tenants, q.Labels = one, []string{generate.LabelService, generate.LabelType}
			}
			kinds[k].Queries = append(kinds[k].Queries, q)
		}
	}
	return kinds
}

func window(g *generate.Generator, draw *rand.Rand, n int, length int64) check.Query {
	end := g.Settings().End
	if room := end - length - g.Begin(); n > 0 && room > 0 {
		end -= draw.Int64N(room + 1)
	}
	return check.Query{From: end - length, To: end}
}
