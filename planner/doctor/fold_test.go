package doctor

import (
	"fmt"
	"slices"
	"testing"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestFold(t *testing.T) {
	for name, c := range map[string]struct {
		causes []string
		want   []string
	}{
		"two nodes keep their findings": {
			[]string{"takes 1s", "takes 2s"},
			[]string{"node n0: takes 1s: skerry replace n0", "node n1: takes 2s: skerry replace n1"},
		},
		"the longest duration comes first": {
			[]string{"takes 900ms, not 2ms", "takes 1m05s, not 2ms", "takes 1.5s, not 2ms"},
			[]string{"nodes n1, n2, n0: on n1, for example, takes 1m05s, not 2ms: skerry replace NODE"},
		},
		"units, plurals, groups and addresses may differ": {
			[]string{
				"1 replica of group 2 has 900.0 MiB at a:9097", "2 replicas of groups 3, 4 has 1.0 GiB at 10.0.0.1:9097",
				"12 replicas of groups 1, 2 and 10 more has 3.0 GiB at [::1]:9097",
			},
			[]string{"nodes n0, n1, n2: on n0, for example, 1 replica of group 2 has 900.0 MiB at a:9097: skerry replace NODE"},
		},
		"another cause is not hidden": {
			[]string{"is 1s ahead", "is 2s behind", "is 3s ahead", "is 4s ahead"},
			[]string{"nodes n3, n2, n0: on n3, for example, is 4s ahead: skerry replace NODE", "node n1: is 2s behind: skerry replace n1"},
		},
	} {
		var findings []*nodev1.Finding
		for i, cause := range c.causes {
			id := fmt.Sprint("n", i)
			findings = append(findings, &nodev1.Finding{Code: "code", Subject: "node " + id, Cause: cause, Command: "skerry replace " + id})
		}
		before := fmt.Sprint(findings)
		var got []string
		for _, f := range Fold(findings) {
			got = append(got, f.Subject+": "+f.Cause+": "+f.Command)
		}
		if !slices.Equal(got, c.want) || fmt.Sprint(findings) != before {
			t.Errorf("%s: got %q from %v", name, got, findings)
		}
	}
}

func TestFoldKeepsDifferentFindingsApart(t *testing.T) {
	for name, change := range map[string]func(*nodev1.Finding){
		"severity":    func(f *nodev1.Finding) { f.Severity = critical },
		"code":        func(f *nodev1.Finding) { f.Code = "other" },
		"consequence": func(f *nodev1.Finding) { f.Consequence = "data is lost" },
		"remedy":      func(f *nodev1.Finding) { f.Command = "skerry recover 3" },
		"subject":     func(f *nodev1.Finding) { f.Subject = "group 7" },
	} {
		var findings []*nodev1.Finding
		for i := range 4 {
			findings = append(findings, &nodev1.Finding{Severity: warning, Subject: fmt.Sprint("node n", i), Command: "skerry recover 2"})
		}
		change(findings[3])
		if got := Fold(findings); len(got) != 2 || got[1] != findings[3] {
			t.Errorf("with another %s: got %v", name, got)
		}
	}
}
