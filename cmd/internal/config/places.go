package config

import (
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/storage/objects"
)

// A "place" is the location of backups: a folder, or BACKEND://BUCKET/PREFIX. The endpoint and credentials come from the storage settings.

// bucketSettings maps each backend to the setting that names its bucket.
var bucketSettings = map[string]string{
	"s3": "storage.s3.bucket-name", "gcs": "storage.gcs.bucket-name", "azure": "storage.azure.container-name",
	"swift": "storage.swift.container-name", "cos": "storage.cos.bucket",
}

// placeSettings converts a backup location into storage settings. It returns nil for a folder.
func placeSettings(place string) (map[string]string, error) {
	backend, rest, remote := strings.Cut(place, "://")
	bucket, prefix, _ := strings.Cut(rest, "/")
	if backend == "gs" {
		backend = "gcs"
	}
	switch {
	case !remote && place != "":
		return nil, flags.CheckHome(place)
	case bucketSettings[backend] == "" || bucket == "" || strings.ContainsAny(bucket, "@:?"):
		return nil, errors.New("want a directory, or s3://BUCKET/PREFIX; also gcs://, azure://, swift://, cos://")
	}
	return map[string]string{"storage.backend": backend, bucketSettings[backend]: bucket, "storage.prefix": prefix}, optional(prefix, cleanPath)
}

// CheckNodePlace checks a backup location that nodes will open. A folder must be an absolute path, so that it means the same on every node.
func CheckNodePlace(place string) error {
	remote, err := placeSettings(place)
	if err == nil && remote == nil && !filepath.IsAbs(place) {
		return errors.New("want a directory's absolute path, or s3://BUCKET/PREFIX")
	}
	return err
}

// Place returns the options with which the node opens a backup location.
func (n Node) Place(place string) (objects.Options, error) {
	remote, _ := placeSettings(place)
	if err := CheckNodePlace(place); err != nil || remote == nil {
		return objects.Options{Folder: place}, err
	}
	set := flags.New("")
	n.Objects.settings().register(set)
	if err := errors.Join(setAll(set, remote), joinFaults(n.Objects.settings().validate())); err != nil {
		return objects.Options{}, err
	}
	return n.ObjectStore(), nil
}

// PlaceFlags is like ObjectFlags, for a command that opens a backup location.
func PlaceFlags(set *flag.FlagSet) func(place string) (objects.Options, error) {
	return PlacesOf(set, ObjectFlags(set))
}

// PlacesOf is like PlaceFlags, for a command that has already called ObjectFlags. The parameter "store" is the function that
// ObjectFlags returned.
//
// Resolving a backup location that is in a bucket overwrites the storage flags. From then on, store() returns the options of the
// backup location instead of those of the cluster's bucket.
func PlacesOf(set *flag.FlagSet, store func() (objects.Options, error)) func(place string) (objects.Options, error) {
	return func(place string) (objects.Options, error) {
		remote, err := placeSettings(place)
		if err == nil {
			err = setAll(set, remote)
		}
		if remote == nil {
			_, _ = store() // called only to read storage.backend from -config.file
		}
		switch backend := set.Lookup("storage.backend").Value.String(); {
		case err != nil:
			return objects.Options{}, flags.Usagef("invalid backup location: %w", err)
		case remote != nil:
			return store()
		case bucketSettings[backend] != "" && !filepath.IsAbs(place) && !strings.HasPrefix(place, "."):
			return objects.Options{}, flags.Usagef("write %[1]s://%[2]s for a bucket, or ./%[2]s for a directory", backend, place)
		}
		return objects.Options{Folder: place}, nil
	}
}

func setAll(set *flag.FlagSet, values map[string]string) error {
	for name, value := range values {
		if err := set.Set(name, value); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
