// Package deletions records which tenants and services were deleted, and up to what time. The records hide data that cannot be removed at once,
// and reject blocks that arrive late. A tenant's deleted services are stored in the tenant's row, so that a query reads only one row.
//
//	"deletions"  keyspace (1) | tenant → raftlog.v1.Deletion
package deletions

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

var (
	rowsName = []byte("deletions")

	errRow = errors.New("deletions: malformed row")
)

func key(keyspace clusterv1.Keyspace, tenant string) []byte {
	return append([]byte{byte(keyspace)}, tenant...)
}

// Put records a deletion. It does nothing if a deletion up to the same or a later time is already recorded, so a repeated
// deletion does not affect data that arrived in between.
func Put(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string, deletion *raftlogv1.Deletion) error {
	row, err := Row(tx, keyspace, tenant)
	if err != nil || ofTenant(row) && row.GetUntil() >= deletion.GetUntil() {
		return err
	}
	if row != nil {
		row.Until, row.At = deletion.GetUntil(), deletion.GetAt()
		deletion = row
	}
	return Store(tx, keyspace, tenant, deletion)
}

// Store replaces a tenant's row.
func Store(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string, row *raftlogv1.Deletion) error {
	rows, err := tx.CreateBucketIfNotExists(rowsName)
	if err != nil {
		return err
	}
	return buckets.PutMessage(rows, key(keyspace, tenant), row)
}

// ofTenant reports whether a row records the deletion of its whole tenant.
func ofTenant(row *raftlogv1.Deletion) bool {
	return row != nil && (row.GetUntil() > 0 || len(row.GetServices()) == 0)
}

// Get returns the deletion record of a tenant in a keyspace, or nil if the whole tenant was never deleted.
func Get(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string) (*raftlogv1.Deletion, error) {
	row, err := Row(tx, keyspace, tenant)
	if !ofTenant(row) {
		return nil, err
	}
	return row, nil
}

// Row is like Get, but also returns the record of a tenant of which only services were deleted.
func Row(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string) (found *raftlogv1.Deletion, err error) {
	err = Each(tx, keyspace, []string{tenant}, func(_ string, row *raftlogv1.Deletion) { found = row })
	return found, err
}

// Each calls fn for the rows of the given tenants in a keyspace. Without tenants it does so for all rows, in name order.
func Each(tx *kv.Tx, keyspace clusterv1.Keyspace, tenants []string, fn func(tenant string, row *raftlogv1.Deletion)) error {
	rows := tx.Bucket(rowsName)
	if rows == nil {
		return nil
	}
	take := func(tenant string, stored []byte) error {
		row := &raftlogv1.Deletion{}
		if err := row.UnmarshalVT(stored); err != nil {
			return fmt.Errorf("%w: tenant %q: %w", errRow, tenant, err)
		}
		fn(tenant, row)
		return nil
	}
	for _, tenant := range tenants {
		if stored := rows.Get(key(keyspace, tenant)); stored != nil {
			if err := take(tenant, stored); err != nil {
				return err
			}
		}
	}
	if len(tenants) > 0 {
		return nil
	}
	cursor := rows.Cursor()
	defer cursor.Release()
	for k, stored := cursor.Seek([]byte{byte(keyspace)}); len(k) > 0 && k[0] == byte(keyspace); k, stored = cursor.Next() {
		if err := take(string(k[1:]), stored); err != nil {
			return err
		}
	}
	return nil
}

// Known holds the deleted tenants in memory. It is small, because deletions are rare.
type Known map[clusterv1.Keyspace]map[string]uint64

// Keyspaces lists the keyspaces that have rows.
var Keyspaces = []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM}

// Until returns the time, in Unix milliseconds, up to which a tenant was deleted in a keyspace. It returns false if it never was.
func (k Known) Until(keyspace clusterv1.Keyspace, tenant string) (uint64, bool) {
	until, deleted := k[keyspace][tenant]
	return until, deleted
}

// Hidden returns, for each deleted tenant, the time in Unix milliseconds up to which its datasets in segments are hidden. It is the
// in-memory form of the package-level function Hidden.
func (k Known) Hidden() map[string]uint64 { return k[clusterv1.Keyspace_KEYSPACE_STREAM] }

// Hidden returns, for each deleted tenant, the time in Unix milliseconds up to which its datasets in segments are hidden. If
// tenants are given, it looks only at those.
func Hidden(tx *kv.Tx, tenants ...string) (map[string]uint64, error) {
	var f Filter
	err := f.Read(tx, clusterv1.Keyspace_KEYSPACE_STREAM, tenants...)
	return f.Tenants, err
}

// Filter holds the cutoff times that a read must apply, in Unix milliseconds. Its maps are nil if nothing was deleted.
type Filter struct {
	Tenants  map[string]uint64
	Services raftlogv1.ServiceCutoffs
}

// Read adds the deletions of a keyspace. If tenants are given, it looks only at those.
func (f *Filter) Read(tx *kv.Tx, keyspace clusterv1.Keyspace, tenants ...string) error {
	return Each(tx, keyspace, tenants, func(tenant string, row *raftlogv1.Deletion) {
		f.Services.Add(tenant, row.GetServices()...)
		if !ofTenant(row) {
			return
		}
		if f.Tenants == nil {
			f.Tenants = map[string]uint64{}
		}
		f.Tenants[tenant] = row.GetUntil()
	})
}

// Services returns the deleted services of all keyspaces.
func Services(tx *kv.Tx) (raftlogv1.ServiceCutoffs, error) {
	var f Filter
	err := errors.Join(f.Read(tx, Keyspaces[0]), f.Read(tx, Keyspaces[1]))
	return f.Services, err
}

// PutServices records deletions of a tenant's services at the given log time. Each window keeps its latest cutoff.
func PutServices(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string, at int64, services ...*raftlogv1.DeletedService) error {
	row, err := Row(tx, keyspace, tenant)
	if err != nil {
		return err
	}
	var cutoffs raftlogv1.ServiceCutoffs
	cutoffs.Add("", slices.Concat(row.GetServices(), services)...)
	if len(cutoffs) == 0 {
		return nil
	}
	return Store(tx, keyspace, tenant, &raftlogv1.Deletion{Until: row.GetUntil(), At: row.GetAt(), Services: cutoffs.List(), ServicesAt: at})
}

// Summary returns the log time of the last deletion in a keyspace (0 if there is none), and a checksum of the deleted tenants and
// their cutoff times. Two groups with the same checksum hide the same data.
func Summary(tx *kv.Tx, keyspace clusterv1.Keyspace) (last int64, digest []byte, err error) {
	hash := sha256.New()
	err = Each(tx, keyspace, nil, func(tenant string, row *raftlogv1.Deletion) {
		if ofTenant(row) {
			last = max(last, row.GetAt())
			fmt.Fprintf(hash, "%q %d\n", tenant, row.GetUntil())
		}
	})
	if last == 0 || err != nil {
		return 0, nil, err
	}
	return last, hash.Sum(nil), nil
}

// Name returns the name of the table's bucket. Its keys start with the keyspace.
func Name() []byte { return rowsName }

// Install merges a deletion row that was copied from another group into this group's row, where the later cutoff times win. The last
// argument is stored as the log time at which this group applied the deletion.
func Install(tx *kv.Tx, key, value []byte, at int64) error {
	row := &raftlogv1.Deletion{}
	if err := row.UnmarshalVT(value); err != nil || len(key) < 2 {
		return errors.Join(errRow, err)
	}
	keyspace, tenant := clusterv1.Keyspace(key[0]), string(key[1:])
	if len(row.GetServices()) > 0 {
		if err := PutServices(tx, keyspace, tenant, at, row.GetServices()...); err != nil || !ofTenant(row) {
			return err
		}
	}
	return Put(tx, keyspace, tenant, &raftlogv1.Deletion{Until: row.GetUntil(), At: at})
}
