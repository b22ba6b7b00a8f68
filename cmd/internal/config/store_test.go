package config_test

import (
	"context"
	"crypto/rand"
	"flag"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

var store = flag.String("store", "", "file of settings that names a bucket to run the acceptance suite in")

// TestStore runs the acceptance suite in the bucket that a settings file names. Each test works below a new prefix, and deletes the
// objects below that prefix.
func TestStore(t *testing.T) {
	if *store == "" {
		t.Skip("no -store is named")
	}
	set := flag.NewFlagSet("", flag.ContinueOnError)
	settings := config.ObjectFlags(set)
	if err := set.Set("config.file", *store); err != nil {
		t.Fatal(err)
	}
	options, err := settings()
	if err != nil {
		t.Fatal(err)
	}
	if options.Remote != nil {
		options.Remote.PageEntries = 3 // so that lists have many pages
	}
	whole, err := objects.Open(options, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	objectstest.Run(t, func(t *testing.T) objects.Bucket {
		if strings.HasPrefix(whole.String(), "swift:") && strings.Contains(t.Name(), "one_of_many") {
			t.Skip("Swift tests the condition when a write begins: of several at once more than one may pass")
		}
		bucket, err := objects.WithPrefix(whole, "skerry-test-"+rand.Text())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			for entry, err := range bucket.List(context.Background(), objects.ListOptions{}) {
				if err == nil {
					err = bucket.Delete(context.Background(), entry.Name)
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
		return bucket
	})
}
