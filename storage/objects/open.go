package objects

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// Options say where a process keeps objects: exactly one of Folder, S3 and Remote.
type Options struct {
	// Folder is the path of a local folder.
	Folder string
	// Existing demands that the folder exists, and leaves it untried: for those who
	// only read.
	Existing bool
	S3       *S3Options
	// Prefix is put before all names; empty for none.
	Prefix string
	// Retry is not for folders: a disk's faults do not pass.
	Retry RetryOptions
	// Remote is a bucket of another service than S3.
	Remote *RemoteOptions
}

// Open returns the bucket that the options say, with its metrics. A folder is
// made and tried; of other stores nothing is asked yet.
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

func (o Options) backend(metrics prometheus.Registerer) (Bucket, error) {
	switch {
	case o.Remote != nil && o.Folder == "" && o.S3 == nil:
		bucket, err := openRemote(*o.Remote)
		if err != nil {
			return nil, err
		}
		return Retrying(bucket, o.Retry, metrics)
	case o.Remote != nil, (o.Folder == "") == (o.S3 == nil):
		return nil, errors.New("an object store is either a folder, or in S3, or in another service")
	case o.S3 == nil && o.Existing:
		return existingFolder(o.Folder)
	case o.S3 == nil:
		return OpenFolder(o.Folder)
	}
	bucket, err := OpenS3(*o.S3, metrics)
	if err != nil {
		return nil, err
	}
	return Retrying(bucket, o.Retry, metrics)
}
