//go:build noazure

package azure

import (
	"errors"

	"github.com/skerrydb/skerry/storage/objects"
)

// Connect always fails, because this build leaves out Azure.
func (Options) Connect(string, objects.Clients) (objects.Service, error) {
	return nil, errors.New("this program was built with the tag noazure: use a build without that tag")
}
