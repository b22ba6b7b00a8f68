package events

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/skerrydb/skerry/internal/fsync"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Folder is the folder of the history in a node's data directory.
const Folder = "events"

// A kind's file is renamed at fileBytesMax, and replaces the older file.
const (
	fileBytesMax = 4 << 20
	olderSuffix  = ".1"
)

func fileOf(dir string, kind Kind) string { return filepath.Join(dir, string(kind)+".jsonl") }

// appendTo stores all events or reports none. Those that are then stored twice have the same id, and are read once.
func appendTo(dir string, events []*nodev1.Event) (stored int, err error) {
	lines := map[Kind][]byte{}
	for _, e := range events {
		line, err := json.Marshal(e)
		if err != nil {
			return 0, err
		}
		// A line starts with its separator, so that one which a crash has cut off does not spoil the next.
		lines[Kind(e.Kind)] = append(append(lines[Kind(e.Kind)], '\n'), line...)
	}
	// A missing data directory must stay missing, so only its folder is made.
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return 0, err
	}
	for kind, text := range lines {
		if err := appendText(fileOf(dir, kind), text); err != nil {
			return 0, err
		}
	}
	return len(events), nil
}

func appendText(name string, text []byte) error {
	info, err := os.Stat(name)
	isNew := err != nil || info.Size() >= fileBytesMax
	if err == nil && isNew {
		if err := os.Rename(name, name+olderSuffix); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	err = errors.Join(err, file.Sync(), file.Close())
	if err == nil && isNew {
		err = fsync.Dir(os.Open, filepath.Dir(name))
	}
	return err
}

// readFrom returns the last events of a kind that match a request, and one more than its limit if there are more.
func readFrom(dir string, kind Kind, request *nodev1.ListEventsRequest) (found []*nodev1.Event, err error) {
	if dir == "" || (request.Kind != "" && request.Kind != string(kind)) {
		return nil, nil
	}
	for _, name := range []string{fileOf(dir, kind), fileOf(dir, kind) + olderSuffix} {
		text, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, line := range slices.Backward(bytes.Split(text, []byte("\n"))) {
			// Most lines are too old, which their first field shows without decoding.
			digits, _, _ := bytes.Cut(bytes.TrimPrefix(line, []byte(`{"at":`)), []byte(","))
			at, err := strconv.ParseInt(string(digits), 10, 64)
			e := &nodev1.Event{At: at}
			if err != nil || at < request.Since || request.IsAfter(e) {
				continue
			}
			if json.Unmarshal(line, e) == nil && request.Matches(e) {
				found = append(found, e)
			}
			if len(found) > request.Most() {
				return found, nil
			}
		}
	}
	return found, nil
}
