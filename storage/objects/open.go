package objects

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// Options selects an object store. Exactly one of Folder, S3 and Remote must be set.
type Options struct {
	// Folder is the path of a local folder.
	Folder string
	// Existing requires the folder to exist, and skips the write test. It is meant for read-only callers.
	Existing bool
	// Private hides the objects of a folder from users outside of the owner's group. It applies to the directories
	// that are created directly below the folder.
	Private bool
	S3      *S3Options
	// Prefix is prepended to all object names. It may be empty.
	Prefix string
	// Retry is ignored for folders, because disk errors are not transient.
	Retry RetryOptions
	// Remote selects a bucket in a service other than S3.
	Remote *RemoteOptions
}

// Open returns the configured bucket, wrapped with metrics. For a local folder, it creates the directory and tests it. For a
// remote store, it sends no request.
func Open(options Options, metrics prometheus.Registerer) (Bucket, error) {
	bucket, err := options.backend(metrics)
	if err != nil {
		return nil, err
	}
	if bucket, err = WithPrefix(bucket, options.Prefix); err != nil {
		return nil, err
	}
	return Metered(bucket, metrics)
}

func (o Options) backend(metrics prometheus.Registerer) (bucket Bucket, err error) {
	switch {
	case o.Remote != nil && o.Folder == "" && o.S3 == nil:
		bucket, err = openRemote(*o.Remote)
	case o.Remote != nil, (o.Folder == "") == (o.S3 == nil):
		return nil, errors.New("configure exactly one object store: a directory, S3, or another service")
	case o.S3 == nil && o.Existing:
		return existingFolder(o.Folder)
	case o.S3 == nil:
		folder, err := OpenFolder(o.Folder)
		if err != nil {
			return nil, err
		}
		folder.private = o.Private
		return folder, nil
	default:
		bucket, err = OpenS3(*o.S3, metrics)
	}
	if err != nil {
		return nil, err
	}
	return Retrying(bucket, o.Retry, metrics)
}
