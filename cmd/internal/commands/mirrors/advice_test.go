package mirrors

import (
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/shell"
)

func TestPrintedCommandsAreComplete(t *testing.T) {
	set := flags.New("mirror")
	s := declare(set)
	err := set.Parse(strings.Fields("-from old:1,old:2 -to new:1,new:2 -plaintext from -tls-ca ca.pem -drop-unexplained 3 " +
		"-storage.s3.secret-access-key hidden -storage.s3.insecure"))
	if err != nil {
		t.Fatal(err)
	}
	catalog := func(args []string) shell.Needs {
		if args[0] == "check" {
			return shell.Needs{Router: true, Required: cli.NeedsBucket}
		}
		return shell.Needs{Router: true}
	}
	const bucket = "-storage.s3.insecure=true -storage.s3.secret-access-key SECRET"
	for _, test := range []struct {
		text       string
		fromSkerry bool
		want       string
	}{
		{"see: skerry doctor; then wait", false, "see: skerry doctor -tls-ca ca.pem -addr new:1; then wait"},
		{"skerry doctor", true, "skerry doctor -addr old:1 -plaintext"},
		{"skerry tenants deletions -- -x", true, "skerry tenants deletions -addr old:1 -plaintext -- -x"},
		{"skerry check objects -leftovers", false, "skerry check objects -leftovers -tls-ca ca.pem -addr new:1 " + bucket},
		{"skerry mirror finish", false, "skerry mirror finish -from old:1,old:2 -plaintext 'from' " + bucket + " -tls-ca ca.pem -to new:1,new:2"},
	} {
		if got := s.complete(test.text, test.fromSkerry, catalog); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}
