package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
)

func TestPlaces(t *testing.T) {
	const s3 = " -storage.backend s3 -storage.s3.endpoint 127.0.0.1:1 -storage.s3.bucket-name profiles -storage.prefix pyroscope"
	for line, want := range map[string]string{
		"backups":                       "folder backups",
		"backups -storage.backend none": "folder backups",
		"./backups" + s3:                "folder ./backups",
		"safe/skerry" + s3:              "write s3://safe/skerry for a bucket",
		"s3://safe/a" + s3:              `bucket safe, prefix "a"`,
		"s3://safe" + s3:                `bucket safe, prefix ""`,
		"s3://safe/.." + s3:             "without . and ..",
		"s3://key:secret@x":             "want a directory, or s3://",
	} {
		set, words := flags.New(""), strings.Fields(line)
		open := PlaceFlags(set)
		if err := set.Parse(words[1:]); err != nil {
			t.Fatal(err)
		}
		o, err := open(words[0])
		got := fmt.Sprint("folder ", o.Folder, err)
		if o.S3 != nil {
			got = fmt.Sprintf("bucket %s, prefix %q", o.S3.Bucket, o.Prefix)
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
	set := flags.New("")
	PlaceFlags(set)
	for _, backend := range backends[1 : len(backends)-1] { // all but filesystem and none
		if set.Lookup(bucketSettings[backend]) == nil {
			t.Errorf("no place can be in %s", backend)
		}
	}
}
