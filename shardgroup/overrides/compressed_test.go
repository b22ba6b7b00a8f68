package overrides

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCompressedFiles(t *testing.T) {
	compress := func(text string) []byte {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		fmt.Fprint(w, text)
		_ = w.Close() // A buffer takes every write.
		return b.Bytes()
	}
	whole := compress("overrides: {a: {retention_period: 90d}}\n")
	for name, test := range map[string]struct {
		content []byte
		want    string
	}{
		"whole.yaml.gz": {whole, "map[a:2160h0m0s]"},
		"cut.yaml.gz":   {whole[:len(whole)-1], "not a whole gzip file"},
		"empty.yaml.gz": {nil, "not a whole gzip file"},
		"misnamed.yaml": {whole, "end its name with .gz"},
		"huge.yaml.gz":  {bytes.Repeat(compress(strings.Repeat("#", 1<<20)), 33), "has more than 33554432 bytes"},
	} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, test.content, 0o600); err != nil {
			t.Fatal(err)
		}
		parsed, _, err := Check(path)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(parsed.Periods)
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}
