package pagetest

import (
	"regexp"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/config"
)

func TestSettingsAreThoseInForce(t *testing.T) {
	t.Parallel()
	p := start(t, config.CommandServe, "-storage.backend", "none", "-groups", "3", "-node.address", "127.0.0.1:0",
		"-retention-period", "7d", "-metastore.index.cleanup-interval", "0", "-store.memtable-bytes", "8MiB", "-audit.file", t.TempDir()+`/<b>"&=1+1`)
	p.await("/settings", "replication-factor")
	_, body := p.get("/settings")
	rows := regexp.MustCompile(`(<[^>]*>|\s)+`).ReplaceAllString(body, " ")
	for _, want := range []string{
		`replication-factor 3 \(now 1\) default`, `stream-groups auto \(now 2\) default`, `backup-keep 48 \(now unused\) default`,
		`groups 3 flag `, `streams.groups 2 default; `, `node.address 127.0.0.1:[1-9]\d+ flag; a free port`,
		`node.advertise-address 127.0.0.1:[1-9]\d+ default; automatic`, `store.memtable-bytes 8MiB flag `,
		`store.cache-bytes [1-9]\w+ default; automatic`, `disk.low-bytes [1-9]\w+ default; automatic`,
		`retention-period unused flag; metastore.index.cleanup-interval is 0`, `object-check.interval unused default; there is no bucket`,
		`/&lt;b&gt;&#34;&amp;=1&#43;1 flag`,
	} {
		if !regexp.MustCompile(want).MatchString(rows) {
			t.Errorf("no %q in: %s", want, rows)
		}
	}
	// This also catches a setting that is added later.
	for _, match := range regexp.MustCompile(`(\S+) 0s? default`).FindAllStringSubmatch(rows, -1) {
		if help := config.Flags(config.CommandServe).Lookup(match[1]).Usage; regexp.MustCompile(`automatic|0 means a`).MatchString(help) {
			t.Errorf("%s shows 0 for automatic", match[1])
		}
	}
}
