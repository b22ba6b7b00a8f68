package pyroscopedb

import (
	"bytes"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are field numbers in a CompactionJobPlan.
const (
	planTenant protowire.Number = 2
	planFilter protowire.Number = 7
)

// Deletions returns the tenants and filters of the jobs that delete services. It skips damaged rows, which Tombstones reports.
func (d *DB) Deletions() (jobs []*metastorev1.CompactionJob) {
	_ = d.view(func(tx *bbolt.Tx) error {
		eachRow(tx, plansName, func(_ func(error) bool, _, plan []byte) bool {
			tenant, _ := planFields(plan, planTenant)
			filter, _ := planFields(plan, planFilter)
			job := &metastorev1.CompactionJob{Tenant: string(bytes.Join(tenant, nil)), DeleteFilter: &metastorev1.DeleteFilter{}}
			if len(filter) > 0 && job.DeleteFilter.UnmarshalVT(filter[0]) == nil {
				jobs = append(jobs, job)
			}
			return true
		}, func(struct{}, error) bool { return true })
		return nil
	})
	return jobs
}
