package jobs

import raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"

// Name returns the name of the bucket that holds the job records.
func Name() []byte { return jobsName }

// Install stores a job that was copied from another group, and reports whether the job is new. The parameter entry is the index of
// the Raft entry being applied, and becomes the job's revision.
func (w *Writer) Install(name string, stored []byte, entry uint64) (bool, error) {
	was, err := w.Get(name)
	if err != nil {
		return false, err
	}
	is := &raftlogv1.JobState{}
	if err := is.UnmarshalVT(stored); err != nil {
		return false, err
	}
	is.Revision = entry
	return was == nil, w.Put(was, is)
}
