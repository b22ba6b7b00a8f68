package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/textfile"
)

// ResumeNotes is the content of the -resume file. It lists the finished shards, and is valid only for a rebuild with the same
// parameters.
type ResumeNotes struct {
	Store    string    `json:"store"`
	Address  string    `json:"addr"`
	Since    time.Time `json:"since"`
	Tenant   string    `json:"tenant"`
	Doubtful bool      `json:"doubtful"`
	Shards   []uint32  `json:"shards_done"`

	path string
}

// notesBytesMax is far above the size of any -resume file.
const notesBytesMax = 64 << 20

// openNotes reads the -resume file, or creates it. A resumed run scans from the same point in time as the first run, so a relative
// -since does not drift.
func openNotes(path, store, address string, options rebuild.Options) (*ResumeNotes, error) {
	mine := &ResumeNotes{Store: store, Address: address, Since: options.Since, Tenant: options.Tenant, Doubtful: options.Doubtful, path: path}
	content, err := textfile.Read(path, notesBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return mine, mine.write()
	}
	if err != nil {
		return nil, err
	}
	notes := &ResumeNotes{path: path}
	if err := json.Unmarshal(content, notes); err != nil {
		return nil, fmt.Errorf("-resume: %s is not the resume file of a rebuild: %w", path, err)
	}
	if notes.Store != mine.Store || notes.Address != mine.Address || notes.Tenant != mine.Tenant || notes.Doubtful != mine.Doubtful ||
		notes.Since.After(mine.Since) {
		return nil, fmt.Errorf("-resume: %s belongs to another rebuild, from bucket %s into cluster %s: repeat that rebuild, or remove the file",
			path, notes.Store, notes.Address)
	}
	return notes, nil
}

func (n *ResumeNotes) done(shard uint32) bool { return slices.Contains(n.Shards, shard) }

func (n *ResumeNotes) finished(shard uint32) error {
	n.Shards = append(n.Shards, shard)
	return n.write()
}

func (n *ResumeNotes) write() error {
	content, err := json.Marshal(n)
	if err != nil {
		return err
	}
	unfinished := n.path + ".new"
	if err := os.WriteFile(unfinished, append(content, '\n'), 0o640); err != nil {
		return fmt.Errorf("-resume: %w", err)
	}
	return os.Rename(unfinished, n.path)
}

func (n *ResumeNotes) remove() error { return os.Remove(n.path) }
