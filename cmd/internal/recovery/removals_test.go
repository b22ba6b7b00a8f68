package recovery

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/proto/blockobject"
)

func TestCensusTellsLostObjectsFromWrongBuckets(t *testing.T) {
	// A case lists its objects from the oldest to the newest: "+" is present, and "-" is absent.
	for _, c := range []struct{ segments, shard1, shard2, want string }{
		{"-++", "+-+", "-+", ""},
		{"", "-", "++", ""},
		{"++-", "+++", "+++", "newest indexed object in segments/"},
		{"+++", "+++", "++-", "newest indexed object in blocks/"},
		{"--", "+++", "+++", "2 of the 2 indexed objects in segments/"},
		{"+++", "--", "+++", "2 of the 2 indexed objects in blocks/1/"},
	} {
		folders := census{}
		for shard, states := range []string{c.segments, c.shard1, c.shard2} {
			for i, state := range states {
				at := blockobject.Of("shop", uint32(shard), uint32(shard), ulid.ULID{1, byte(shard), byte(i)})
				folders.note(rebuild.Finding{Object: at.Name(), Verdict: map[rune]rebuild.Verdict{'+': rebuild.Indexed, '-': rebuild.Absent}[state]})
			}
		}
		if err := folders.check(); !strings.Contains(fmt.Sprint(err), cmp.Or(c.want, "<nil>")) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
