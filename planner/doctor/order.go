package doctor

import (
	"cmp"

	"github.com/skerrydb/skerry/internal/findingcode"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// CompareFindings orders findings by severity, and then causes before their consequences. It keeps equal codes together.
func CompareFindings(a, b *nodev1.Finding) int {
	return cmp.Or(
		cmp.Compare(b.GetSeverity(), a.GetSeverity()),
		cmp.Compare(findingcode.Rank(a.GetCode()), findingcode.Rank(b.GetCode())),
		cmp.Compare(a.GetCode(), b.GetCode()),
	)
}

// nodesCause reports whether nodes that are down explain a finding.
func nodesCause(code string) bool { return findingcode.RoleOf(code) == findingcode.Symptom }
