package spelling

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	known := []string{"status", "nodes", "node", "settings", "decommission", "drain", "to", "o"}
	for word, want := range map[string]string{
		"statsu": "status", "STATUS": "status", "nodse": "nodes", "nod": "node", "decom": "decommission", "setings": "settings",
		"frobnicate": "", "x": "", "": "", "se": "", strings.Repeat("status", 1<<20): "",
	} {
		if got := Nearest(word, known); got != want {
			t.Errorf("%.20q: got %q, want %q", word, got, want)
		}
	}
}
