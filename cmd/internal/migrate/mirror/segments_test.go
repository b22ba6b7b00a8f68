package mirror

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// listing is an index that selects datasets by tenant and time.
type listing struct {
	metastorev1.MetadataQueryServiceClient
	blocks []*metastorev1.BlockMeta
}

func (l *listing) QueryMetadata(
	_ context.Context, request *metastorev1.QueryMetadataRequest, _ ...grpc.CallOption,
) (*metastorev1.QueryMetadataResponse, error) {
	response := &metastorev1.QueryMetadataResponse{}
	for _, block := range l.blocks {
		block = proto.CloneOf(block)
		block.Datasets = slices.DeleteFunc(block.Datasets, func(d *metastorev1.Dataset) bool {
			return !slices.Contains(request.TenantId, block.StringAt(d.Tenant)) || d.MaxTime < request.StartTime || d.MinTime > request.EndTime
		})
		response.Blocks = append(response.Blocks, block)
	}
	return response, nil
}

// A segment that counts as repeated is left out for good, so each of its profiles must be in another segment.
func TestSegmentIsRepeatedOnlyWithProof(t *testing.T) {
	one := profiles{"a/x": {1}}
	for name, c := range map[string]struct {
		own    profiles
		listed []sample
		want   bool
	}{
		"the same profile":          {one, []sample{{profiles: one}}, true},
		"nothing is listed":         {one, nil, false},
		"no profiles":               {nil, []sample{{profiles: one}}, false},
		"another profile":           {one, []sample{{profiles: profiles{"a/x": {2}}}}, false},
		"another service":           {one, []sample{{profiles: profiles{"a/y": {1}}}}, false},
		"another tenant":            {one, []sample{{profiles: profiles{"b/x": {1}}}}, false},
		"a compacted block":         {one, []sample{{level: 1, profiles: one}}, false},
		"an unreadable segment":     {one, []sample{{profiles: one, unreadable: true}}, false},
		"a segment without object":  {one, []sample{{profiles: one, gone: true}}, false},
		"one of two copies":         {profiles{"a/x": {1, 1}}, []sample{{profiles: one}}, false},
		"one of two services":       {profiles{"a/x": {1}, "a/y": {2}}, []sample{{profiles: one}}, false},
		"the rest has been deleted": {profiles{"a/x": {1}, "deleted/x": {2}}, []sample{{profiles: one}}, true},
		"a retry with a new id":     {one, []sample{{profiles: one, newIDs: true}}, true},
		"another instance":          {one, []sample{{profiles: one, newIDs: true, content: 1}}, false},
		"its id is the same":        {one, []sample{{profiles: one, content: 1}}, false},
		"unreadable contents":       {one, []sample{{profiles: one, spoiled: true}}, false},
		"equal replicas":            {one, []sample{{profiles: profiles{"a/x": {1, 1}}, newIDs: true}}, false},
		"an earlier and a later segment": {
			profiles{"a/x": {1, 2}}, []sample{{to: 110, profiles: one}, {from: 190, profiles: profiles{"a/x": {2, 3}}}}, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestMirror(t)
			m.deleted.facts.Tenants = map[string]uint64{"deleted": 10}
			index := &listing{}
			for _, s := range c.listed {
				index.blocks = append(index.blocks, s.store(m))
			}
			m.target.queries = index
			needed, err := m.withoutRetried(t.Context(), []*metastorev1.BlockMeta{sample{made: 5, profiles: c.own}.store(m)})
			if got := len(needed) == 0; got != c.want || err != nil {
				t.Errorf("got %t and %v, want %t", got, err, c.want)
			}
		})
	}
}

// Skerry may have neither attempt of a push, if both uploads timed out, or the old metastore recovered the retry.
func TestUnindexedAttemptsAreAddedOnce(t *testing.T) {
	one, two := sample{profiles: profiles{"a/x": {1}}}, sample{profiles: profiles{"a/x": {1, 2}}}
	for name, c := range map[string]struct {
		missing []sample
		want    []int
	}{
		"three attempts":     {[]sample{one, one, {profiles: one.profiles, newIDs: true}}, []int{2}},
		"the first has more": {[]sample{two, one}, []int{0}},
		"the retry has more": {[]sample{one, two}, []int{1}},
		"each has more":      {[]sample{two, {profiles: profiles{"a/x": {2, 3}}}}, []int{0, 1}},
		"two instances":      {[]sample{one, {profiles: one.profiles, content: 1}}, []int{0, 1}},
		"one is unreadable":  {[]sample{one, {profiles: one.profiles, spoiled: true}}, []int{0, 1}},
		"nothing in common":  {[]sample{one, {profiles: profiles{"a/x": {2}}}}, []int{0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestMirror(t)
			m.target.queries = &listing{}
			var missing []*metastorev1.BlockMeta
			for _, s := range c.missing {
				missing = append(missing, s.store(m))
			}
			needed, err := m.withoutRetried(t.Context(), missing)
			var got []int
			for _, segment := range needed {
				got = append(got, slices.Index(missing, segment))
			}
			if !slices.Equal(got, c.want) || err != nil {
				t.Errorf("got %v and %v, want %v", got, err, c.want)
			}
		})
	}
}
