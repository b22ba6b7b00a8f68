//go:build nogcs

package gcs

import (
	"errors"

	"github.com/skerrydb/skerry/storage/objects"
)

// Connect always fails, because this build leaves out GCS.
func (Options) Connect(string, objects.Clients) (objects.Service, error) {
	return nil, errors.New("this program was built with the tag nogcs: use a build without that tag")
}
