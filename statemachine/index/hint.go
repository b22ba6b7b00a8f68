package index

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// This file implements Query.Service.
//
// Pyroscope asks for tenant-wide indexes even in a query of one service, and then reads the footer of each block that
// it gets. A block need not be returned if its metadata shows that the service is not in it. A query of tenant a for
// the service cart gets:
//
//	a: cart, login, index                 yes
//	a: login, index;  b: cart, index      no: cart is another tenant's
//	a: index;         b: login, index     yes: a's services are unlisted, so cart may be among them
//
// A tenant is *unlisted* in a block if it has label sets there, but none with a service name. The postings lead to the
// blocks that have the service, but not to those with an unlisted tenant. So readers check each block once, and
// remember that the shard has no such block. A shard that has one is searched as without the hint, block by block.

// AnyService is among the values that EachValue and EachString report if any service may be present. It is not valid
// UTF-8, so it is no service's name.
const AnyService = "\xff"

// listedBlocks says that no block with a number below listedBlocks.below has an unlisted tenant. That holds from the
// given revision of the shard on, until the shard is renumbered.
type listedBlocks struct {
	below    uint32
	revision uint64
}

// listingChecksMax limits the blocks of a shard that one query checks. Later queries go on from there.
const listingChecksMax = 256

// allListed reports whether the shard is known to have no block with an unlisted tenant. s.terms must be loaded.
func (s *shardView) allListed(cost *nodev1.QueryCost) (bool, error) {
	kept := &s.terms.dictionary.listed
	known := kept.Load()
	var next listedBlocks
	if known != nil {
		next = *known
	}
	if next.revision > s.record.Revision {
		return false, nil // this snapshot may have blocks that were gone before the check
	}
	if next.below >= s.record.Next {
		return true, nil
	}
	entries := entryCursor{cursor: s.rows().LendingCursor()}
	defer entries.cursor.Release()
	for checked := 0; checked < listingChecksMax && next.below < s.record.Next; checked++ {
		number, stored := entries.seek(next.below)
		if stored == nil {
			number = s.record.Next
		}
		if number > next.below {
			next = listedBlocks{below: number, revision: s.record.Revision}
		}
		if stored == nil {
			break
		}
		h, err := readHead(stored)
		if err != nil {
			return false, s.wrap(err)
		}
		series, err := h.list()
		if err != nil {
			return false, s.wrap(err)
		}
		cost.BytesLoaded += uint64(entryFixed + len(h.series))
		if s.terms.hasUnlisted(series, nil) {
			break
		}
		next.below++
	}
	kept.CompareAndSwap(known, &next) // fails harmlessly if a concurrent query has stored its result first
	return next.below >= s.record.Next, nil
}

// hasUnlisted reports whether one of the tenants is unlisted in the block that has these series. Nil stands for all
// tenants. A series that the dictionary lacks counts as unlisted, so that the search reads the block and reports it.
func (t terms) hasUnlisted(series []int32, tenants *tenantNumbers) bool {
	label := t.number(selector.ServiceLabel)
	listed := map[int32]bool{}
	lastListed := int32(absent) // a tenant's series are mostly adjacent, which saves lookups in the map
	for _, number := range series {
		if int(number) >= t.series.len() {
			return true
		}
		tenant := t.series.tenant(number)
		if tenant == lastListed || listed[tenant] {
			continue
		}
		if _, listed[tenant] = valueOf(t.series.set(number), label); listed[tenant] {
			lastListed = tenant
		}
	}
	for tenant, isListed := range listed {
		if !isListed && (tenants == nil || tenants.has(tenant)) {
			return true
		}
	}
	return false
}

// shardHint is Query.Service, translated for one shard. The zero value excludes nothing.
type shardHint struct {
	// series holds the tenants' series with the service. It is nil without a hint.
	series *seriesSet
	// complete is true if the series lead to all blocks that may hold the service.
	complete bool
}

// hint translates the query's service. It reports false if the shard certainly lacks the service.
func (s *shardView) hint(service string, asked *askedTenants, cost *nodev1.QueryCost) (shardHint, bool, error) {
	if service == "" {
		return shardHint{}, true, nil
	}
	complete, err := s.allListed(cost)
	if err != nil {
		return shardHint{}, false, err
	}
	var series *seriesSet
	if s.terms.number(service) != absent {
		matcher := labels.Matcher{Type: labels.MatchEqual, Name: selector.ServiceLabel, Value: service}
		series = selectSeries(s.terms, s.terms.numbers(asked), []*labels.Matcher{&matcher})
	}
	if series == nil {
		return shardHint{series: noSeries}, !complete, nil
	}
	return shardHint{series, complete}, true, nil
}

var noSeries = &seriesSet{}

// excludes reports whether a block that the search has found certainly lacks the service.
func (hint shardHint) excludes(t terms, h *head, tenants *tenantNumbers) (bool, error) {
	if hint.series == nil || hint.complete {
		return false, nil
	}
	series, err := h.list()
	return !hint.series.hasAny(series) && !t.hasUnlisted(series, tenants), err
}

// mayHold is the opposite of shardHint.excludes, for a block outside the index. Nil stands for all tenants; otherwise
// they must be sorted. A malformed block may hold anything, so that the caller reads it and reports it.
func (b *encodedBlock) mayHold(service string, tenants []string) bool {
	listed := map[string]bool{}
	set := make([]int32, 0, 8)
	for i := range b.datasets {
		tenant := b.strings[b.datasets[i].tenant]
		if _, asked := slices.BinarySearch(tenants, tenant); !asked && tenants != nil {
			continue
		}
		for r := (reader{rest: b.datasets[i].series}); len(r.rest) > 0; {
			set = b.nextSet(&r, set)
			name, named := b.serviceIn(set)
			if r.failed || name == service {
				return true
			}
			listed[tenant] = listed[tenant] || named
		}
	}
	for _, isListed := range listed {
		if !isListed {
			return true
		}
	}
	return false
}

// serviceIn returns the service that one of the block's label sets names.
func (b *encodedBlock) serviceIn(set []int32) (string, bool) {
	at := b.find(set, selector.ServiceLabel)
	if at < 0 {
		return "", false
	}
	return b.strings[set[at+1]], true
}
