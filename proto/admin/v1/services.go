package adminv1

import raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"

// RequestFor returns the request for the tenant, the service and the window of a deletion.
func RequestFor(d *raftlogv1.DeletedService) *DeleteServiceRequest {
	if d.Window().Whole() {
		return &DeleteServiceRequest{Tenant: d.Tenant, Service: d.Service}
	}
	return &DeleteServiceRequest{Tenant: d.Tenant, Window: &ServiceWindow{Service: d.Service, From: d.From, To: d.To}}
}

// Deletion is the inverse of RequestFor. The result has no cutoff.
func (r *DeleteServiceRequest) Deletion() *raftlogv1.DeletedService {
	if w := r.GetWindow(); w != nil {
		return &raftlogv1.DeletedService{Tenant: r.Tenant, Service: w.Service, From: w.From, To: w.To}
	}
	return &raftlogv1.DeletedService{Tenant: r.GetTenant(), Service: r.GetService()}
}
