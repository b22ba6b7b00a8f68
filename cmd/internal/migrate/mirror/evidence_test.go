package mirror

import (
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Invariant forget-with-evidence: which results count as the successor of a block of level 1, for each kind of proof.
func TestSuccessorsNeedEvidence(t *testing.T) {
	shared, other := profiles{"a/x": {1, 2}}, profiles{"a/x": {2}}
	always, never := [3]bool{true, true, true}, [3]bool{}
	for name, c := range map[string]struct {
		result sample
		want   [3]bool // by proof
	}{
		"has the profile":                {sample{level: 2, made: 5, profiles: shared}, always},
		"has the profile and a newer id": {sample{level: 2, made: 6, profiles: shared}, always},
		"is a rewrite":                   {sample{level: 1, made: 5, profiles: shared}, always},
		"lacks the profile":              {sample{level: 2, made: 5, profiles: other}, [3]bool{byTimes: true}},
		"lacks the service":              {sample{level: 2, made: 5, profiles: profiles{"a/y": {1}}}, [3]bool{byTimes: true}},
		"has no object":                  {sample{level: 2, made: 5, profiles: shared, gone: true}, [3]bool{byTimes: true}},
		"has another instance's profile": {
			sample{level: 2, made: 5, profiles: shared, content: 1}, [3]bool{byTimes: true, byProfilesIfReadable: true},
		},
		"has unreadable contents": {
			sample{level: 2, made: 5, profiles: shared, spoiled: true}, [3]bool{byTimes: true, byProfilesIfReadable: true},
		},
		"is unreadable": {
			sample{level: 2, made: 5, profiles: shared, unreadable: true}, [3]bool{byTimes: true, byProfilesIfReadable: true},
		},
		"is unreadable and has a newer id":     {sample{level: 2, made: 6, profiles: shared, unreadable: true}, never},
		"lacks the profile and has a newer id": {sample{level: 2, made: 6, profiles: other}, never},
		"is the rewrite of another block":      {sample{level: 1, made: 5, profiles: other}, never},
		"is a neighbour of the same level":     {sample{level: 1, made: 4, profiles: shared}, never},
		"starts later":                         {sample{level: 2, made: 5, from: 101, profiles: shared}, never},
		"ends earlier":                         {sample{level: 2, made: 5, to: 199, profiles: shared}, never},
		"is of another tenant":                 {sample{level: 2, made: 5, profiles: profiles{"b/x": {1}}}, never},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestMirror(t)
			block := sample{level: 1, made: 5, profiles: profiles{"a/x": {1}}}.store(m)
			among := results{}
			among.add(block) // A block is not its own successor.
			among.add(c.result.store(m))
			for needed, want := range c.want {
				if got, err := m.compacted(t.Context(), block, among, proof(needed)); got != want || err != nil {
					t.Errorf("with proof %d: got %t and %v, want %t", needed, got, err, want)
				}
			}
		})
	}
}

// A client has sent one profile twice. The result has the first attempt, but not the segment's other profiles.
func TestOneSharedProfileIsNoEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		segment profiles
		want    bool
	}{
		"only the repeat":                    {profiles{"a/x": {1}}, true},
		"another profile":                    {profiles{"a/x": {1, 2}}, false},
		"another service":                    {profiles{"a/x": {1}, "a/y": {2}}, false},
		"another tenant":                     {profiles{"a/x": {1}, "c/x": {3}}, false},
		"a tenant that the pass has not had": {profiles{"a/x": {1}, "b/x": {3}}, true},
	} {
		m := newTestMirror(t)
		among := results{}
		among.add(sample{level: 1, made: 4, profiles: profiles{"a/x": {1}}}.store(m))
		m.source.queries = &listing{blocks: []*metastorev1.BlockMeta{sample{level: 1, made: 4, profiles: profiles{"b/x": {3}}}.store(m)}}
		for _, needed := range []proof{byProfilesIfReadable, byProfiles} {
			if got, err := m.compacted(t.Context(), sample{made: 5, profiles: c.segment}.store(m), among, needed); got != c.want || err != nil {
				t.Errorf("%s, with proof %d: got %t and %v, want %t", name, needed, got, err, c.want)
			}
		}
	}
}

func TestOrphansGoOnlyIfExpiredOrWithoutObject(t *testing.T) {
	hour, day := int64(time.Hour), int64(24*time.Hour)
	ofB := func(period int64) []*nodev1.TenantPeriod {
		return []*nodev1.TenantPeriod{{Tenant: "b", Period: period}}
	}
	for name, c := range map[string]struct {
		periods         *nodev1.RetentionPeriods
		own, gone, want bool
	}{
		"no retention":                {},
		"no object":                   {gone: true, want: true},
		"expired":                     {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour}, want: true},
		"not expired":                 {periods: &nodev1.RetentionPeriods{DefaultPeriod: day}},
		"one tenant keeps it longer":  {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour, Tenants: ofB(day)}},
		"one tenant keeps it forever": {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour, Tenants: ofB(0)}},
		"a period may be missing":     {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour, Truncated: true}},
		"a pattern means a tenant":    {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour, Patterns: []string{"b*"}}},
		"a pattern means others":      {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour, Patterns: []string{"c*"}}, want: true},
		"added by Skerry's client":    {periods: &nodev1.RetentionPeriods{DefaultPeriod: hour}, own: true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestMirror(t)
			segment := sample{to: time.Now().Add(-2 * time.Hour).UnixMilli(), profiles: profiles{"a/x": {1}, "b/x": {2}}, gone: c.gone}.store(m)
			if !c.own {
				m.state.adopt([]string{segment.Id})
			}
			if got, err := m.explained(t.Context(), m.newOrphan(placeOf(segment), segment), c.periods); got != c.want || err != nil {
				t.Errorf("got %t and %v, want %t", got, err, c.want)
			}
		})
	}
}
