//go:build noswift

package swift

import (
	"errors"

	"github.com/skerrydb/skerry/storage/objects"
)

// Connect always fails, because this build leaves out Swift.
func (Options) Connect(string, objects.Clients) (objects.Service, error) {
	return nil, errors.New("this program was built with the tag noswift: use a build without that tag")
}
