package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A decommissioned node can be configured to rejoin as a new node. A pod with a persistent volume needs that. But the node must not
// rejoin after a mere restart of its process.
func TestRemovedNodeJoinsAgain(t *testing.T) {
	first := newNode(t, t.TempDir(), 51)
	first.args[0] = "serve"
	first.args = append(first.args, "-groups", "1")
	first.start()
	first.awaitReady()

	dir := t.TempDir()
	second := newNode(t, dir, 52, "-join", first.node)
	second.start()
	second.awaitReady()
	old := second.nodeID()
	mustSkerry(t, "decommission", old, "-wait", "-addr", first.grpc)
	ends := func(what string) {
		t.Helper()
		select {
		case <-second.child.Exited():
			if err := second.child.End(); err != nil {
				t.Fatalf("%s it ends with %v", what, err)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%s it goes on", what)
		}
	}
	ends("removed")

	given := len(second.args)
	second.args = append(second.args, "-rejoin-after", "1h")
	second.start()
	ends("started once more")

	second.args = append(second.args[:given], "-rejoin-after", "1ms")
	second.start()
	second.awaitReady()
	if identity, err := os.ReadFile(filepath.Join(dir, "identity.json")); err != nil || strings.Contains(string(identity), old) {
		t.Errorf("it is the old node: %s, %v", identity, err)
	}
	if _, err := os.Stat(filepath.Join(dir, "removed-"+old, "identity.json")); err != nil {
		t.Errorf("the old node's data: %v", err)
	}
}
