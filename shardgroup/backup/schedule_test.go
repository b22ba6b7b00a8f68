package backup

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

func TestScheduleAfterARestore(t *testing.T) {
	const loading, loaded, done = clusterv1.Restoration_STATE_LOADING, clusterv1.Restoration_STATE_LOADED, clusterv1.Restoration_STATE_DONE
	for name, test := range map[string]struct {
		from         string
		state        clusterv1.Restoration_State
		predecessors []string
		due          bool
	}{
		"a copy":                         {"old", loaded, nil, false},
		"a copy that has caught up":      {"old", done, nil, true},
		"a successor":                    {"old", loaded, []string{"old"}, true},
		"a successor that is not loaded": {"old", loading, []string{"old"}, false},
		"some groups were recovered":     {"new", loaded, nil, true},
	} {
		cluster := &clusterv1.Cluster{
			ClusterId: "new", Predecessors: test.predecessors, Settings: &clusterv1.Settings{BackupTo: "/backups"},
			Restoration: &clusterv1.Restoration{ClusterId: test.from, State: test.state},
		}
		if due := new(Schedule).due(cluster, time.Now()); due != test.due {
			t.Errorf("%s: due is %t", name, due)
		}
	}
}

func TestHungFolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int32
		answers := make(chan struct{})
		s := &Schedule{places: func(place string) (objects.Options, error) {
			if place == "/hung" {
				checks.Add(1)
				<-answers
			}
			return objects.Options{}, nil
		}}
		to := func(place string) *clusterv1.Cluster {
			return &clusterv1.Cluster{Settings: &clusterv1.Settings{BackupTo: place}}
		}
		for range 2 {
			s.watchFolder(t.Context(), to("/hung"))
			if !strings.Contains(s.FolderError(), "has not responded") || checks.Load() != 1 {
				t.Errorf("after %d checks the node reports %q", checks.Load(), s.FolderError())
			}
			time.Sleep(folderInterval)
		}
		if err := s.checkFolder(t.Context(), to("/other")); err != nil {
			t.Errorf("another place: %v", err)
		}
		stopping, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if err := (&Schedule{places: s.places}).checkFolder(stopping, to("/hung")); !errors.Is(err, stopping.Err()) {
			t.Errorf("at a stop: %v", err)
		}
		close(answers)
		synctest.Wait()
		if err := s.checkFolder(t.Context(), to("/hung")); err != nil {
			t.Errorf("once the volume answers: %v", err)
		}
	})
}

// Release 0.8.0 stored any query string, and used it as a part of the prefix.
func TestStoredPlaceMayHaveAQueryString(t *testing.T) {
	const place = "azure://backups/index?sig=x"
	errOpened := errors.New("the place was opened")
	checked := false
	places := Places(func(string) (objects.Options, error) {
		if !checked { // The schedule first checks whether the place is a folder.
			checked = true
			return objects.Options{}, nil
		}
		return objects.Options{}, errOpened
	})
	cluster := &clusterv1.Cluster{Settings: &clusterv1.Settings{BackupTo: place}}
	if err := (&Schedule{places: places}).backUp(t.Context(), cluster); !errors.Is(err, errOpened) {
		t.Errorf("the schedule: %v", err)
	}
	if _, err := places.Backup(t.Context(), place); !errors.Is(err, errOpened) {
		t.Errorf("a restore: %v", err)
	}
	if _, err := places.Create(place); errors.Is(err, errOpened) {
		t.Error("a command may make a backup there")
	}
}
