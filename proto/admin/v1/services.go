package adminv1

import raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"

// Deletion returns the tenant, the service and the window that the request names. The result has no cutoff.
func (r *DeleteServiceRequest) Deletion() *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: r.GetTenant(), Service: r.GetService(), From: r.GetFrom(), To: r.GetTo()}
}
