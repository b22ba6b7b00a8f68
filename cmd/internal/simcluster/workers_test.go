package simcluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

var workerVersions = map[string]release.Version{"2.5": release.V25, "2.2": release.V22}

// No query runs, so only the job shows that the index has a datum twice.
func TestNoWorkerHidesADoubledDatum(t *testing.T) {
	for name, version := range workerVersions {
		t.Run(name, func(t *testing.T) {
			err := tryPlan(t, Plan{Format: clusterv1.MaxFormat, Groups: 2}, func(base scene, c *cluster) {
				s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
				data := s.profiles(s.owner)
				s.put(c, s.write(0, data))
				s.put(c, s.write(0, data))
				s.workAs(version, time.Minute)
			})
			if v, ok := errors.AsType[*Violation](err); !ok || v.Rule != RuleOnce || !strings.HasPrefix(v.Detail, "job ") {
				t.Errorf("want a violation in a job, got %v", err)
			}
		})
	}
}

func TestOnlyOldWorkersDropARepeatedPush(t *testing.T) {
	for name, version := range workerVersions {
		t.Run(name, func(t *testing.T) {
			playServices(t, func(s *mirrorScene) {
				first := s.profiles(s.owner)
				s.put(s.skerry, s.write(0, first))
				s.put(s.skerry, s.write(0, []*datum{first[0].again(time.Now(), false)}))
				if s.workAs(version, 2*time.Minute); s.compacted.Load() == 0 {
					t.Fatal("no job has run")
				}
				if version.DropsEqual {
					s.wantServices(s.skerry, "service-0")
				} else {
					s.wantServices(s.skerry, "service-0", "service-0")
				}
			})
		})
	}
}
