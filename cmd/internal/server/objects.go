package server

import (
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/storage/objects"
)

// openObjects opens the object store. A folder that cannot be used ends the
// start: it is a mistake in the settings, or the disk that the data is on. A bucket may
// be away for a while, and nothing that the metastore promises depends on it: it
// is only looked at, aside.
func (s *server) openObjects() error {
	bucket, err := objects.Open(s.settings.ObjectStore(), s.metrics)
	if err != nil {
		return err
	}
	s.objects = bucket
	if s.settings.Backend != config.BackendFolder {
		s.objects = objects.Watch(s.streams, bucket, func(err error) { s.logObjects(bucket, err) })
		return nil
	}
	if s.settings.Command == config.CommandNode && !s.settings.ObjectsChosen() {
		s.log.Warn("objects are in a folder of this node, which other nodes do not see: for a cluster set -storage.backend s3, gcs, azure, swift or cos, or -storage.filesystem.dir to a folder that all nodes share",
			zap.Stringer("objects", bucket))
	}
	return nil
}

// logObjects says early, and to people, what would fail later.
func (s *server) logObjects(bucket objects.Bucket, err error) {
	if err == nil {
		s.log.Info("the object store can be used", zap.Stringer("objects", bucket))
		return
	}
	cause := objects.CauseOf(err)
	s.log.Error("the object store cannot be used; blocks are indexed and queried without it: "+cause.Remedy(), zap.String("cause", string(cause)), zap.Error(err))
}
