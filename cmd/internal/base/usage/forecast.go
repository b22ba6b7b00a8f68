package usage

import (
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// ObjectsByTenant shares out the objects per second of ObjectsPerSecond, so that the parts add up to it.
func ObjectsByTenant(groups []*adminv1.GroupCompaction) map[string]float64 {
	parts := map[string]float64{}
	for _, group := range groups {
		status, sum := group.GetStatus(), 0.0
		for _, rate := range status.GetObjectsByTenant() {
			sum += rate
		}
		for tenant, rate := range status.GetObjectsByTenant() {
			if rate > 0 {
				parts[tenant] += rate / sum * status.GetObjectsPerSecond()
			}
		}
	}
	return parts
}

const (
	// A tenant's rate is known once it has sent for rateKnownAfter.
	rateKnownAfter = 10 * time.Minute
	partition      = 6 * time.Hour
)

// Outlook says where the size of a tenant is heading.
type Outlook string

const (
	// Settles means that retention or a size limit will remove as much as arrives, or that nothing arrives.
	Settles Outlook = "settles"
	// Grows means that data arrives, and nothing expires.
	Grows Outlook = "grows"
	// Unknown means that the tenant is too new, or that its period is not known.
	Unknown Outlook = "unknown"
)

// Settled returns the size at which a tenant settles if it keeps the rate of its last day, given the time of its oldest
// profile. For example, 10 GiB in the last 20 hours and a period of 30 days give 360 GiB, unless its size limit is lower.
func Settled(size *nodev1.TenantSize, oldest, now time.Time) (bytes uint64, outlook Outlook) {
	sending := min(3*partition+now.Sub(now.Truncate(partition)), now.Sub(oldest))
	switch {
	case size.Retention == nil || size.RecentBytes > 0 && sending < rateKnownAfter:
		return 0, Unknown
	case size.GetRetention() > 0:
		bytes = uint64(float64(size.RecentBytes) * float64(size.GetRetention()) / float64(max(sending, rateKnownAfter)))
	case size.RecentBytes == 0:
		bytes = size.ObjectBytes
	case size.SizeLimit == 0:
		return 0, Grows
	default:
		bytes = size.SizeLimit
	}
	if size.SizeLimit > 0 {
		bytes = min(bytes, size.SizeLimit)
	}
	return bytes, Settles
}
