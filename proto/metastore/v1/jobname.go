package metastorev1

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// JobName returns the name of a compaction job: the XXH64 hash of the source ids in order, followed by tenant, shard and level. The
// name is safe as a directory name, because bytes that tenant ids do not allow are escaped as %XX.
func JobName(sources []string, tenant string, shard, level uint32) string {
	return fmt.Sprintf("%x-T%s-S%d-L%d", xxhash.Sum64String(strings.Join(sources, "")), escape(tenant), shard, level)
}

// ParseJobName extracts the tenant, shard and level from a job's name. Tenant and shard determine which group owns the job.
func ParseJobName(name string) (tenant string, shard, level uint32, err error) {
	bad := func(what string) error { return fmt.Errorf("job name %.128q: %s", name, what) }
	rest, levelText, found := strings.CutLast(name, "-L")
	if !found {
		return "", 0, 0, bad("no level")
	}
	rest, shardText, found := strings.CutLast(rest, "-S")
	if !found {
		return "", 0, 0, bad("no shard")
	}
	_, escaped, found := strings.Cut(rest, "-T")
	if !found {
		return "", 0, 0, bad("no tenant")
	}
	wideLevel, err := strconv.ParseUint(levelText, 10, 32)
	if err != nil {
		return "", 0, 0, bad("level is not a number")
	}
	wideShard, err := strconv.ParseUint(shardText, 10, 32)
	if err != nil {
		return "", 0, 0, bad("shard is not a number")
	}
	tenant, err = url.PathUnescape(escaped)
	if err != nil || escape(tenant) != escaped {
		return "", 0, 0, bad("tenant is not escaped as expected")
	}
	return tenant, uint32(wideShard), uint32(wideLevel), nil
}

// plain reports whether a byte is allowed in tenant ids, and so needs no escaping.
func plain(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("!-_.*'()", c) >= 0
}

func escape(tenant string) string {
	var escaped strings.Builder
	for i := range len(tenant) {
		if c := tenant[i]; plain(c) {
			escaped.WriteByte(c)
		} else {
			fmt.Fprintf(&escaped, "%%%02X", c)
		}
	}
	return escaped.String()
}
