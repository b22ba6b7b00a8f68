package spelling

import (
	"slices"
	"testing"
)

func TestSimilar(t *testing.T) {
	among := []string{"shop", "Cart", "a", "b", "team-1", "team-2", "team-3", "team-14", "padded "}
	for word, want := range map[string][]string{
		"shpo": {"shop"}, "shop ": {"shop"}, "cart": {"Cart"}, "padded": {"padded "}, "a,b": {"a", "b"}, "shop|crat": {"shop", "Cart"},
		"team-4": {"team-1", "team-14", "team-2"}, "tea": {"team-1", "team-14", "team-2"},
		"shop": nil, "c": nil, "nobody": nil, "": nil, " ": nil,
	} {
		if got := Similar(word, among); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", word, got, want)
		}
	}
}
