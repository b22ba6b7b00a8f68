package charttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

const domain = "skerry-internal." + namespace + ".svc.cluster.local"

// binary builds the skerry binary from this checkout.
func binary(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "skerry")
	build := exec.Command("go", "build", "-o", file, "./cmd/skerry")
	build.Dir = "../../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return file
}

// machine runs containers as local processes, and gives each pod its own IP address.
type machine struct {
	binary, dir string
	pods        int
	prober      http.Client
}

func (m machine) host(pod int) string { return m.hosts() + strconv.Itoa(pod) }

// hosts returns the common prefix of all pods' IP addresses.
func (m machine) hosts() string { return fmt.Sprintf("127.62.%d.1", os.Getpid()%256) }

// marker returns the path of the file that the pod's -rejoin-unless flag names. The file survives a container restart, but not the
// replacement of the pod.
func (m machine) marker(pod int) string { return filepath.Join(m.dir, fmt.Sprint("served-", pod)) }

// command returns a container's command, with host names, volumes and variables substituted as Kubernetes would.
func (m machine) command(ctx context.Context, t *testing.T, r release, pod int, container corev1.Container) *exec.Cmd {
	t.Helper()
	for _, o := range all[*corev1.ConfigMap](r) {
		for name, content := range o.Data {
			mount(t, filepath.Join(m.dir, o.Name, name), content)
		}
	}
	config := configOf(r.pods()["skerry"].Spec)
	if container.Args[0] == "router" {
		config = configOf(r.pods()["skerry-router"].Spec)
	}
	var everybody []string
	replace := []string{"$(POD_NAME)." + domain, m.host(pod), "$(ZONE)", "", "$(POD_IP)", m.host(pod), "skerry-#." + domain, m.hosts() + "#"}
	replace = append(replace, "/run/skerry/served", m.marker(pod))
	for i := range m.pods {
		everybody = append(everybody, m.host(i)+":9097")
	}
	replacer := strings.NewReplacer(append(replace, "-join="+domain+".:9097", "-join="+strings.Join(everybody, ","),
		domain+".", m.host(0), "address=:", "address="+m.host(pod)+":",
		"/data/", fmt.Sprintf("%s/data-%d/", m.dir, pod), "/etc/skerry/config/", filepath.Join(m.dir, config)+"/",
		"/etc/skerry/overrides/", m.dir+"/skerry-overrides/", "/etc/skerry/tls/", m.dir+"/", "/etc/skerry/auth/", m.dir+"/")...)
	var args []string
	for _, arg := range container.Args {
		args = append(args, replacer.Replace(arg))
	}
	cmd := exec.CommandContext(ctx, m.binary, args...)
	cmd.Env = append(os.Environ(), "KEY=key", "SECRET=secret")
	for _, variable := range container.Env {
		if variable.ValueFrom == nil {
			cmd.Env = append(cmd.Env, variable.Name+"="+replacer.Replace(variable.Value))
		}
	}
	return cmd
}

// mount replaces a file of a config map in one step, as the kubelet does. All pods share the file, and one that is
// starting must not find it empty.
func mount(t *testing.T, file, content string) {
	t.Helper()
	next := file + ".next"
	err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(next, []byte(content), 0o600), os.Rename(next, file))
	if err != nil {
		t.Fatal(err)
	}
}

// configOf returns the name of a pod's config map.
func configOf(pod corev1.PodSpec) string {
	return pod.Volumes[slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == "config" })].ConfigMap.Name
}

// The servers must accept the settings that the chart renders.
func TestSettings(t *testing.T) {
	m := machine{binary: binary(t), pods: 3}
	for name, values := range cases {
		t.Run(name, func(t *testing.T) {
			m.dir = t.TempDir()
			r := skerry(t, values, nil)
			for owner, pod := range r.pods() {
				container := pod.Spec.Containers[0]
				if container.Args[0] == "kubernetes" {
					continue
				}
				container.Args = append(slices.Clone(container.Args), "-print-config")
				if out, err := m.command(t.Context(), t, r, 0, container).CombinedOutput(); err != nil {
					t.Errorf("%s: %v\n%s", owner, err, out)
				}
			}
		})
	}
}

// A Helm release with TLS and roles is installed after a failed first attempt. It shrinks from 5 nodes to 3, and then grows again,
// reusing the volume of a removed node. Each of the chart's jobs must be safe to run again. The test in ../e2e does this and more on a
// real Kubernetes.
//
// This test covers two invariants in helm/DESIGN.md: "Broken pods first" and "Whole or nothing".
func TestLife(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	// A node that fails ends the test at once. Its error is printed last, after the logs of the nodes that waited for it.
	ctx, abort := context.WithCancelCause(ctx)
	t.Cleanup(func() {
		if cause := context.Cause(ctx); cause != context.Canceled {
			t.Error(cause)
		}
	})
	m := machine{binary: binary(t), dir: t.TempDir(), pods: 5}
	var hosts []string
	for pod := range m.pods {
		hosts = append(hosts, m.host(pod))
	}
	m.prober.Transport = &http.Transport{TLSClientConfig: secrets(t, m.dir, hosts)}
	values := tlsValues + "shutdown: {delaySeconds: 0, quorumWaitSeconds: 0}\nrebalance: {enabled: false}\n"
	backups := t.TempDir()
	r := skerry(t, values+"replicas: 5\nsettings: {backup-to: "+backups+", backup-every: 2s, fewer-objects: off, job-bytes: 1073741824}", nil)
	set := all[*appsv1.StatefulSet](r)[0]
	container := set.Spec.Template.Spec.Containers[0]
	nodes := make([]<-chan struct{}, m.pods)
	start := func(pod int) { nodes[pod] = m.start(t, pod, m.command(ctx, t, r, pod, container), abort) }
	ended := func(pod int) { <-nodes[pod] }

	// The stateful set has replaced only its last pod with the new revision. That pod cannot become ready without the others.
	api := m.serveAPI(ctx, t, container.ReadinessProbe, 0, 1, 2, 3)
	start(4)
	setup := m.startJob(ctx, t, r, "setup", api.env...)
	for range 4 {
		select {
		case pod := <-api.deleted:
			start(pod)
		case <-ctx.Done():
			t.Fatal("the pods of the wrong revision were not deleted")
		}
	}
	setup(true)
	if log := m.startJob(ctx, t, r, "setup", api.env...)(true); !strings.Contains(log, "already have these values") {
		t.Errorf("the repeated job: %s", log)
	}
	m.awaitOutput(ctx, t, container, r, `(?s)job-bytes: "1GiB"\n.*fewer-objects: "off"\n`, "settings", "-o", "yaml")
	m.awaitOutput(ctx, t, container, r, `scheduled`, "backup", "list", backups)
	m.upgradeSettings(ctx, t, container, values+"replicas: 5\n", api.env)
	m.awaitOutput(ctx, t, container, r, `(?m)^ +1 +active +( [0-9a-f]{8}){5}`, "groups")

	m.startJob(ctx, t, r, "test", api.env...)(true)
	api.mu.Lock()
	if api.owner != "the-set" {
		t.Errorf("the test's pod belongs to %q", api.owner)
	}
	api.mu.Unlock()

	m.startJob(ctx, t, r, "decommission")(true)
	refused := m.startJob(ctx, t, skerry(t, values+"replicas: 2", nil), "decommission")(false)
	if !strings.Contains(refused, "nothing was changed") || strings.Contains(m.run(ctx, t, container, r, "nodes"), "decommissioning") {
		t.Errorf("5 to 2: %s", refused)
	}
	smaller := skerry(t, values+"replicas: 3", set)
	m.startJob(ctx, t, smaller, "decommission")(true)
	ended(3)
	ended(4)
	// The cluster is healthy, but the stateful set still has five pods, and two of them are down.
	if log := m.startJob(ctx, t, r, "test", api.env...)(false); !strings.Contains(log, "pod skerry-3 is missing, terminating or not ready") {
		t.Errorf("helm test with two pods down: %s", log)
	}
	// The removed node's container restarts in the same pod, and must not rejoin the cluster.
	start(3)
	ended(3)

	// In a new pod, the node must join again.
	err := os.Remove(m.marker(3))
	if err != nil {
		t.Fatal(err)
	}
	start(3)
	m.await(ctx, t, 4, container.ReadinessProbe, http.StatusOK)
	m.awaitOutput(ctx, t, container, r, `(?s)(\sup\s.*){4}`, "nodes")
	m.startJob(ctx, t, smaller, "decommission")(true)
	ended(3)
	m.startJob(ctx, t, smaller, "decommission")(true)
	m.run(ctx, t, container, r, "decommission", m.host(3), "-if-present")
	m.await(ctx, t, 3, container.ReadinessProbe, http.StatusOK)
}

// upgradeSettings runs the setup jobs of upgrades that change only the settings.
func (m machine) upgradeSettings(ctx context.Context, t *testing.T, container corev1.Container, values string, env []string) {
	t.Helper()
	wrong := skerry(t, values+"settings: {backup-keep: 7, repair-after: soon}", nil)
	before := m.run(ctx, t, container, wrong, "settings", "-o", "yaml")
	if log := m.startJob(ctx, t, wrong, "setup", env...)(false); !strings.Contains(log, "repair-after=soon") {
		t.Errorf("the job with a wrong value: %s", log)
	}
	// The chart accepts every key that the command prints, and the failed job has changed none.
	printed := skerry(t, values+"settings:\n  "+strings.ReplaceAll(before, "\n", "\n  "), nil)
	if log := m.startJob(ctx, t, printed, "setup", env...)(true); !strings.Contains(log, "already have these values") {
		t.Errorf("the job with the printed settings: %s", log)
	}
	m.startJob(ctx, t, skerry(t, values+"settings: {backup-to: off}", nil), "setup", env...)(true)
	m.awaitOutput(ctx, t, container, printed, `(?s)backup-to: default .*fewer-objects: "off"\n`, "settings", "-o", "yaml")
}

// start runs a node until its context ends, and returns a channel that is closed when the node has ended. A removed
// node must end without an error, so any error is passed to abort.
func (m machine) start(t *testing.T, pod int, node *exec.Cmd, abort context.CancelCauseFunc) <-chan struct{} {
	t.Helper()
	var log bytes.Buffer
	node.Stdout, node.Stderr = &log, &log
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := node.Wait(); err != nil {
			abort(fmt.Errorf("the node of pod %d ends with %w:\n%s", pod, err, log.String()))
		}
	}()
	t.Cleanup(func() {
		<-ended
		if t.Failed() {
			t.Logf("pod %d:\n%s", pod, log.String())
		}
	})
	return ended
}

// startJob starts one of the release's jobs, or its test. The returned function waits for the job, checks that it succeeded or failed
// as expected, and returns its log.
func (m machine) startJob(ctx context.Context, t *testing.T, r release, name string, env ...string) func(succeeds bool) string {
	t.Helper()
	container := all[*corev1.Pod](r)[0].Spec.Containers[0]
	if name != "test" {
		container = r.job(t, name).Spec.Template.Spec.Containers[0]
	}
	if name != "decommission" {
		container.Args = append(slices.Clone(container.Args), "-service-account", filepath.Join(m.dir, "account"))
	}
	var log bytes.Buffer
	job := m.command(ctx, t, r, 0, container)
	job.Stdout, job.Stderr, job.Env = &log, &log, append(job.Env, env...)
	err := job.Start()
	if err != nil {
		t.Fatal(err)
	}
	return func(succeeds bool) string {
		t.Helper()
		err := job.Wait()
		if (err == nil) != succeeds {
			t.Fatalf("%s: %v\n%s", name, err, log.String())
		}
		return log.String()
	}
}

// run runs a command in the first pod.
func (m machine) run(ctx context.Context, t *testing.T, container corev1.Container, r release, args ...string) string {
	t.Helper()
	container.Args = args
	out, err := m.command(ctx, t, r, 0, container).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// awaitOutput repeats a command until its output matches a pattern.
func (m machine) awaitOutput(ctx context.Context, t *testing.T, container corev1.Container, r release, pattern string, args ...string) {
	t.Helper()
	container.Args = args
	for last := []byte{}; !regexp.MustCompile(pattern).Match(last); {
		select {
		case <-ctx.Done():
			t.Fatalf("%v: no %s in\n%s", args, pattern, last)
		case <-time.After(200 * time.Millisecond):
		}
		out, err := m.command(ctx, t, r, 0, container).Output()
		if err == nil {
			last = out
		}
	}
}

// await probes the given number of pods, starting with pod 0, until each returns the wanted HTTP status.
func (m machine) await(ctx context.Context, t *testing.T, pods int, probe *corev1.Probe, want int) {
	t.Helper()
	for pod := range pods {
		url := m.probeURL(pod, probe)
		for {
			got, err := m.ask(ctx, url)
			if got == want {
				break
			}
			select {
			case <-ctx.Done():
				t.Fatalf("%s answers %d, %v; want %d", url, got, err, want)
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
}

func (m machine) probeURL(pod int, probe *corev1.Probe) string {
	return fmt.Sprintf("%s://%s:9096%s", strings.ToLower(string(probe.HTTPGet.Scheme)), m.host(pod), probe.HTTPGet.Path)
}

func (m machine) ask(ctx context.Context, url string) (int, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	response, err := m.prober.Do(request)
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}
