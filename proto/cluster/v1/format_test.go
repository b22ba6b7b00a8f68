package clusterv1

import "testing"

func TestOnlyOutdatedReleasesAreRefused(t *testing.T) {
	for _, test := range []struct {
		version string
		format  uint32
		refused bool
	}{
		{"0.1.0", 9, true},
		{"0.7.0+5f48a55", 14, true},
		{"0.8.0", 14, false},
		{"0.10.0", 14, false},
		{"0.3.1", MaxFormat, false}, // This is the version of a program that embeds a node.
		{"", 0, false},
	} {
		err := (&Node{Version: test.version, MaxFormat: test.format}).CheckRelease()
		if (err != nil) != test.refused {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
