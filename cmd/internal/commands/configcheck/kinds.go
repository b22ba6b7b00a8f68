package configcheck

import (
	"os"
	"regexp"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/internal/textfile"
)

// kinds lists the other files that operators write. Each is recognised by a line, or by its first key.
var kinds = []struct{ pattern, name, check string }{
	{`(?m)^-----BEGIN `, "a certificate or key", withFlags + "-tls.cert-file CERT -tls.key-file KEY -tls.ca-file CA"},
	{`(?m)^\s*aws_access_key_id\s*=`, "a credentials file", withFlags + "-storage.s3.credentials-file FILE"},
	{`(?m)^(image|replicas|config|configSecret):`, "values for the Helm chart", "helm template CHART -f FILE"},
	{firstKey + `overrides['"]?\s*:|(?ms)^\S+: +&.*^overrides:`, overridesKind, "skerry config check FILE -as overrides"},
	{firstKey + `(tokens|certificates|anonymous)"?\s*:`, "an access file", withFlags + "-auth.file FILE"},
	{`^\s*[\w.~+/=-]{16,}\s*$`, "a token", withFlags + "-auth.token-file FILE"},
}

const (
	overridesKind = "an overrides file"
	withFlags     = "skerry config check CONFIG -- "
	firstKey      = `^(\s|---|#.*\n)*\{?\s*['"]?`
	// kindBytesMax is the size of the largest overrides file.
	kindBytesMax = 32 << 20
)

// otherKind returns the kind of a file that is no config file, and an error that says how to check it. Both are empty
// if the kind is unknown.
func otherKind(path string) (string, error) {
	content, _ := textfile.Read(path, kindBytesMax) // The caller reports a file that cannot be read.
	for _, kind := range kinds {
		if regexp.MustCompile(kind.pattern).Match(content) {
			return kind.name, flags.Usagef("%s looks like %s, not like a config file; to check it: %s", path, kind.name, kind.check)
		}
	}
	return "", nil
}

// emptyNote is needed because an empty file is a valid config file, but may have been meant as another kind.
const emptyNote = "the file is empty, which only a config file may be; check overrides with -as overrides"

func isEmpty(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}
