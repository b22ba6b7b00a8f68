package e2e

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// A release goes through bad upgrades, machine replacements and scaling. No add may fail, and each block must be found exactly once.
func TestHelm(t *testing.T) {
	n := newNamespace(t)
	n.must(n.tryUpgrade("--set", "image.tag=no-such-tag,check.enabled=false"))
	n.await("pods with the wrong image", func() bool { return len(strings.Fields(n.pods("metadata.name"))) == 3 })
	n.upgrade()
	n.awaitSettings(7)
	n.helm("test", "skerry")
	n.skerry("check", "bucket", "-config.file", "/etc/skerry/config/skerry.yaml")
	l := n.startLoad()

	l.step("a changed cluster setting", func() {
		before := n.pods("metadata.uid")
		n.upgrade("--set", "settings.backup-keep=9")
		n.awaitSettings(9)
		if after := n.pods("metadata.uid"); after != before {
			t.Errorf("the nodes' pods are %s, want the same as before: %s", after, before)
		}
	})
	l.step("restart of a pod", func() {
		n.kubectl("delete", "pod", "skerry-2")
		began := time.Now()
		n.await("the pod", func() bool { return n.pods(`status.conditions[?(@.type=="Ready")].status`) == "True True True" })
		t.Logf("the new pod was ready after %s", time.Since(began).Round(100*time.Millisecond))
	})
	l.step("upgrade of machines with local disks", func() {
		for _, pod := range []string{"skerry-2", "skerry-1", "skerry-0"} {
			n.loseVolume(pod)
		}
		n.awaitWhole(3)
	})
	l.step("upgrades while a pod is down", func() {
		n.kubectl("set", "image", "pod/skerry-0", "metastore="+n.image+"-no-such-tag")
		n.await("the pod to be down", func() bool { return strings.HasPrefix(n.pods(`status.conditions[?(@.type=="Ready")].status`), "False") })
		n.must(n.tryUpgrade("--set", "config.no-such-setting=1,check.enabled=false"))
		n.awaitLog("keeps serving until stopping is safe", "skerry-2")
		l.awaitRun()
		// Do not use --wait, because Helm 4 would fail immediately on the crashing pod.
		n.must(n.tryUpgrade("--set", "podAnnotations.revision=mended"))
		n.awaitSetup()
		n.awaitWhole(3)
	})
	// Pass the same pod annotation as in the previous upgrade, so that scaling does not restart the pods.
	replicas := func(count int) []string {
		return []string{"--set", fmt.Sprint("podAnnotations.revision=mended,replicas=", count)}
	}
	l.step("3 to 5", func() {
		before := strings.Count(n.skerry("groups"), "\n")
		n.upgrade(replicas(5)...)
		n.awaitWhole(5)
		groups := n.skerry("groups")
		if strings.Count(groups, "\n") <= before {
			t.Errorf("no groups were added:\n%s", groups)
		}
	})
	l.step("refused changes", func() {
		_, err := n.tryUpgrade(replicas(2)...)
		if err == nil || !strings.Contains(err.Error(), "5 nodes cannot become 2") {
			t.Errorf("5 to 2: %v", err)
		}
		n.skerry("settings", "set", "directory-replicas=5")
		_, err = n.tryUpgrade(replicas(3)...)
		if err == nil {
			t.Fatal("5 to 3 has succeeded, although the directory is to have 5 voters")
		}
		n.awaitLog("lower the setting directory-replicas", "job/skerry-decommission")
		n.skerry("settings", "set", "directory-replicas=default")
		n.awaitWhole(5)
	})
	l.step("5 to 3", func() {
		n.upgrade(replicas(3)...)
		n.awaitWhole(3)
	})
	l.step("3 to 4, on the volume of a removed node", func() {
		n.upgrade(replicas(4)...)
		n.awaitWhole(4)
	})
	l.step("rollback to 3, which removes that pod again", func() {
		n.helm("rollback", "skerry", "--wait", "--timeout", stepTimeout.String())
		n.awaitSetup()
		n.awaitWhole(3)
	})
	routers := append(replicas(3), "--set", "routers.enabled=true")
	l.step("routers, and their restart", func() {
		n.upgrade(routers...)
		n.kubectl("rollout", "restart", "deployment/skerry-router")
		n.kubectl("rollout", "status", "deployment/skerry-router", "--timeout="+stepTimeout.String())
		n.kubectl("exec", "deployment/skerry-router", "--", "skerry", "status")
		l.awaitRun()
	})
	routers = append(routers, "--set", "persistence.size=2Gi")
	l.step("larger volumes", func() {
		n.kubectl("delete", "statefulset", "skerry", "--cascade=orphan")
		n.upgrade(routers...)
		n.awaitWhole(3)
	})
	l.check()

	secured, client := append(routers, "--set", "tls.secretName=certificates"), "-tls-ca=/tls/ca.crt"
	l.step("TLS", func() {
		n.must(n.tryUpgrade(secured...))
		n.kubectl("delete", "pods", "-l", "app.kubernetes.io/component=node")
		n.awaitSetup()
		n.kubectl("rollout", "status", "deployment/skerry-router", "--timeout="+stepTimeout.String())
		n.awaitWhole(3)
	})
	l.step("a pod that waits for its quorum", func() {
		n.kubectl("set", "image", "pod/skerry-0", "metastore="+n.image+"-no-such-tag")
		n.kubectl("wait", "--for=condition=Ready=false", "pod/skerry-0", "--timeout="+stepTimeout.String())
		if _, err := n.try("", "helm", "test", "skerry"); err == nil {
			t.Error("helm test passes while a pod is down")
		}
		uid := n.kubectl("get", "pod", "skerry-2", "-o", "jsonpath={.metadata.uid}")
		n.kubectl("delete", "pod", "skerry-2", "--wait=false")
		n.awaitLog("keeps serving until stopping is safe", "skerry-2")
		n.kubectl("exec", "skerry-2", "--", "skerry", "kubernetes", "stop")
		n.await("the pod to go", func() bool { return !strings.Contains(n.pods("metadata.uid"), uid) })
	})
	l.step("install over kept volumes", func() {
		n.uninstall()
		n.upgrade(secured...)
	})
	l.check(client)
	l.step("install after the loss of all volumes", func() {
		n.uninstall()
		n.kubectl("delete", "pvc", "--all")
		n.must(n.tryUpgrade())
		n.await("the job to fail", func() bool {
			return n.kubectl("get", "pods", "-l", "skerry/job=setup", "-o", "jsonpath={.items[*].status.phase}") == "Failed"
		})
		n.awaitLog("belongs to cluster", "-l", "skerry/job=setup")
		if strings.Contains(n.pods(`status.conditions[?(@.type=="Ready")].status`), "True") {
			t.Error("an empty cluster was created over the bucket")
		}
	})
}

// A release of an earlier chart meets a broken upgrade with a crash. It is rolled back, and then upgraded.
func TestBrokenUpgrade(t *testing.T) {
	n := newNamespace(t)
	oldImage := cmp.Or(os.Getenv("SKERRY_E2E_OLD_IMAGE"), n.image)
	n.must(n.try(imageValues(oldImage), "helm", "install", "skerry", cmp.Or(os.Getenv("SKERRY_E2E_OLD_CHART"), chart),
		"-f", n.values, "-f", "-", "--wait"))
	n.awaitSettings(7)
	ready := func() string { return n.pods(`status.conditions[?(@.type=="Ready")].status`) }
	l, uids := n.startLoad(), strings.Fields(n.pods("metadata.uid"))
	wrong := "config.no-such-setting=1,settings.backup-keep=2"
	l.step("a rejected upgrade", func() {
		if _, err := n.tryUpgrade("--set", wrong); err == nil || n.pods("metadata.uid") != strings.Join(uids, " ") {
			t.Fatal("the upgrade was not rejected before it changed pods")
		}
		n.awaitLog("no-such-setting", "job/skerry-check")
	})
	l.step("the same without the check", func() {
		n.must(n.tryUpgrade("--set", wrong+",check.enabled=false"))
		n.awaitLog("no-such-setting", "skerry-2")
	})
	// Writes fail while two of three nodes are down, so the load pauses. A changed image kills the container.
	l.stop()
	l.step("a crash", func() {
		n.kubectl("set", "image", "pod/skerry-1", "metastore="+oldImage+"-no-such-tag")
		n.awaitLog("keeps serving until stopping is safe", "skerry-1")
		_, _ = n.try("", "kubectl", "exec", "skerry-1", "--", "skerry", "kubernetes", "stop") // The container may end first.
		n.await("the loss of the quorum", func() bool { return ready() == "False False False" })
		n.kubectl("set", "image", "pod/skerry-1", "metastore="+oldImage)
		n.await("the old pods", func() bool { return ready() == "True True False" })
		if !strings.HasPrefix(n.pods("metadata.uid"), uids[0]+" "+uids[1]) {
			t.Error("a working pod was exchanged")
		}
	})
	l.resume()
	l.step("the rollback", func() {
		n.helm("rollback", "skerry", "1")
		n.awaitSetup()
		n.awaitWhole(3)
		n.awaitSettings(7)
	})
	l.step("the upgrade", func() {
		n.upgrade()
		n.awaitWhole(3)
	})
	l.check()
	n.uninstall()
	if left := n.kubectl("get", "configmaps", "-l", "app.kubernetes.io/name=skerry", "-o", "name"); left != "" {
		t.Errorf("the uninstall leaves %s", left)
	}
}

// TestTemplate applies the output of helm template with kubectl, without Helm's hooks and release state.
func TestTemplate(t *testing.T) {
	n := newNamespace(t)
	sync := func(nodes int, flags ...string) {
		t.Helper()
		manifests := n.helm(append([]string{"template", "skerry", chart, "--skip-tests", "-f", n.values, "--set", fmt.Sprint("replicas=", nodes)}, flags...)...)
		n.must(n.try(manifests, "kubectl", "apply", "-f", "-", "--prune", "--prune-allowlist=batch/v1/Job", "-l", "app.kubernetes.io/instance=skerry"))
		n.kubectl("wait", "--for=condition=Complete", "jobs", "--all", "--timeout="+stepTimeout.String())
		n.awaitWhole(nodes)
	}
	sync(3)
	n.awaitSettings(7)
	l := n.startLoad()
	l.step("the same again", func() { sync(3) })
	next := cmp.Or(os.Getenv("SKERRY_E2E_NEXT_IMAGE"), n.image)
	at := strings.LastIndex(next, ":")
	changed := []string{"--set", "image.repository=" + next[:at], "--set-string", "image.tag=" + next[at+1:], "--set", "podAnnotations.revision=next"}
	l.step("a new image, after a founder was replaced", func() {
		n.loseVolume("skerry-0")
		sync(3, changed...)
	})
	l.step("3 to 5", func() { sync(5, changed...) })
	// Without Helm's hooks, the surplus pods are told to stop when the decommission job has only just begun to remove their nodes.
	l.step("5 to 3", func() { sync(3, changed...) })
	l.check()
}

// pods returns the value of the given field for each Skerry node's pod.
func (n *namespace) pods(field string) string {
	return n.kubectl("get", "pods", "-l", "app.kubernetes.io/component=node", "-o", "jsonpath={.items[*]."+field+"}")
}

// loseVolume simulates the replacement of a machine with a local disk. It evicts a pod as soon as the disruption budget allows, and
// the pod comes back with an empty volume.
func (n *namespace) loseVolume(pod string) {
	n.Helper()
	// Kubernetes keeps the claim until the pod has gone.
	n.kubectl("delete", "pvc", "data-"+pod, "--wait=false")
	uid := n.kubectl("get", "pod", pod, "-o", "jsonpath={.metadata.uid}")
	eviction := fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, pod)
	n.await("the eviction of "+pod, func() bool {
		_, err := n.try(eviction, "kubectl", "create", "--raw", "/api/v1/namespaces/"+n.name+"/pods/"+pod+"/eviction", "-f", "-")
		return err == nil
	})
	n.await(pod+" to go", func() bool { return !strings.Contains(n.pods("metadata.uid"), uid) })
}

func (n *namespace) uninstall() {
	n.Helper()
	n.helm("uninstall", "skerry")
	n.await("all pods and jobs to go", func() bool {
		return n.kubectl("get", "pods,jobs", "-l", "app.kubernetes.io/name=skerry", "-o", "name") == ""
	})
}
