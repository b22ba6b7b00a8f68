//go:build !nocos

package cloudtest

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/storage/objects"
)

func open(t *testing.T, options objects.Options) objects.Bucket {
	t.Helper()
	bucket, err := objects.Open(options, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	return bucket
}
