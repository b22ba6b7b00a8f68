package objects

import (
	"cmp"
	"context"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// List implements Bucket. It keeps one directory listing in memory for each level of depth.
func (f *Folder) List(ctx context.Context, options ListOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := cmp.Or(checkList(options), f.present()); err != nil {
			yield(Entry{}, err)
			return
		}
		walk := folderWalk{folder: f, ctx: ctx, options: options, yield: yield}
		// Start at the deepest directory that the prefix names in full, because nothing outside it can match.
		walk.directory(options.Prefix[:strings.LastIndexByte(options.Prefix, '/')+1])
	}
}

type folderWalk struct {
	folder  *Folder
	ctx     context.Context
	options ListOptions
	yield   func(Entry, error) bool
}

// directory yields the contents of a directory, whose name is "" or ends in a slash. It returns false if the listing must
// stop.
func (w *folderWalk) directory(directory string) bool {
	if err := w.ctx.Err(); err != nil {
		w.yield(Entry{}, err)
		return false
	}
	listed, err := os.ReadDir(filepath.Join(w.folder.root, filepath.FromSlash(directory)))
	if missing(err) {
		// A missing directory is just an empty prefix, unless the whole folder is gone.
		err = w.folder.present()
	}
	if err != nil {
		w.yield(Entry{}, err)
		return false
	}
	// Sort each directory as if its name ended in a slash, which gives the order of an object store: "a-b", "a/b", "ab".
	slices.SortFunc(listed, func(a, b fs.DirEntry) int { return strings.Compare(key(a), key(b)) })
	for _, entry := range listed {
		if !w.entry(directory+key(entry), entry) {
			return false
		}
	}
	return true
}

func (w *folderWalk) entry(name string, entry fs.DirEntry) bool {
	if entry.IsDir() {
		return w.below(name)
	}
	if checkName(name) != nil || !strings.HasPrefix(name, w.options.Prefix) || name <= w.options.After || !entry.Type().IsRegular() {
		return true
	}
	info, err := entry.Info()
	if missing(err) {
		if err = w.folder.present(); err == nil {
			return true // the file was deleted after ReadDir
		}
	}
	if err != nil {
		w.yield(Entry{}, err)
		return false
	}
	return w.yield(Entry{Name: name, Size: info.Size(), Modified: info.ModTime()}, nil)
}

// below yields a subdirectory that matches the options: its contents, or one common prefix in a delimited listing.
func (w *folderWalk) below(name string) bool {
	if !strings.HasPrefix(name, w.options.Prefix) {
		return true
	}
	if w.options.Delimited {
		if checkName(strings.TrimSuffix(name, "/")) != nil {
			return true // skip a name that would not be a valid prefix for List
		}
		return name <= w.options.After || w.yield(Entry{Name: name, Prefix: true}, nil)
	}
	if name < w.options.After && !strings.HasPrefix(w.options.After, name) {
		return true // everything in this directory sorts before After
	}
	return w.directory(name)
}

func key(entry fs.DirEntry) string {
	if entry.IsDir() {
		return entry.Name() + "/"
	}
	return entry.Name()
}
