//go:build nocos

package cos

import (
	"errors"

	"github.com/skerrydb/skerry/storage/objects"
)

// Connect always fails, because this build leaves out COS.
func (Options) Connect(string, objects.Clients) (objects.Service, error) {
	return nil, errors.New("this program was built with the tag nocos: use a build without that tag")
}
