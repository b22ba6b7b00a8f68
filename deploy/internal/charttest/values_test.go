package charttest

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
)

const digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

const extendedValues = `
image: {tag: v1, digest: "` + digest + `"}
openShift: true
serviceAccount: {create: true, annotations: {role: profiles}}
service: {annotations: {a: clients}, internalAnnotations: {a: nodes}}
persistence: {annotations: {a: claims}, retention: {whenScaled: Delete}}
bucketCA: {secretName: certificates}
nodeSelector: {pool: disks}
affinity:
  nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: ssd, operator: Exists}]}]}}
  podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}
extraArgs: [-log.format=json]
extraEnv: [{name: GOMAXPROCS, value: "2"}]
extraVolumes: [{name: backups, emptyDir: {}}]
extraVolumeMounts: [{name: backups, mountPath: /backups}]
extraContainers: [{name: sidecar, image: sidecar}]
extraInitContainers: [{name: first, image: first}]
jobs: {podAnnotations: {mesh: "off"}}
routers: {enabled: true, nodeSelector: {}, tolerations: [{key: spot}], extraArgs: [-log.level=warn], extraContainers: [{name: proxy, image: proxy}]}
`

// job returns the job whose skerry/job label has the given value.
func (r release) job(t *testing.T, name string) *batchv1.Job {
	t.Helper()
	for _, job := range all[*batchv1.Job](r) {
		if job.Spec.Template.Labels["skerry/job"] == name {
			return job
		}
	}
	t.Fatalf("there is no job %s", name)
	return nil
}

func TestExtendedValues(t *testing.T) {
	r := skerry(t, extendedValues, nil)
	set := all[*appsv1.StatefulSet](r)[0].Spec
	node, router, setup := set.Template.Spec, all[*appsv1.Deployment](r)[0].Spec.Template.Spec, r.job(t, "setup").Spec.Template
	hasVariable := func(name string) bool {
		return slices.ContainsFunc(node.Containers[0].Env, func(v corev1.EnvVar) bool { return v.Name == name })
	}
	for what, holds := range map[string]bool{
		"the digest":            node.Containers[0].Image == "skerry@"+digest && setup.Spec.Containers[0].Image == node.Containers[0].Image,
		"no fixed user":         node.SecurityContext.RunAsUser == nil && setup.Spec.SecurityContext.FSGroup == nil && *node.SecurityContext.RunAsNonRoot,
		"the service account":   node.ServiceAccountName == "skerry" && all[*corev1.ServiceAccount](r)[0].Annotations["role"] == "profiles",
		"services' annotations": all[*corev1.Service](r)[0].Annotations["a"] == "nodes" && all[*corev1.Service](r)[1].Annotations["a"] == "clients",
		"claims":                set.VolumeClaimTemplates[0].Annotations["a"] == "claims" && set.PersistentVolumeClaimRetentionPolicy.WhenScaled == "Delete",
		"both anti-affinities":  node.Affinity.NodeAffinity != nil && len(node.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution) == 2,
		"arguments":             slices.Contains(node.Containers[0].Args, "-log.format=json") && slices.Contains(router.Containers[0].Args, "-log.level=warn"),
		"variables":             hasVariable("GOMAXPROCS") && hasVariable("SSL_CERT_DIR"),
		"containers":            len(node.Containers) == 2 && len(node.InitContainers) == 1 && len(router.Containers) == 2,
		"routers' scheduling":   len(router.NodeSelector) == 0 && len(router.Tolerations) == 1 && len(node.Tolerations) == 0,
		"jobs' pods":            setup.Spec.NodeSelector["pool"] == "disks" && setup.Annotations["mesh"] == "off",
		"helm test":             all[*corev1.Pod](r)[0].Annotations["helm.sh/hook"] == "test",
	} {
		if !holds {
			t.Errorf("the release lacks %s", what)
		}
	}
	tagged := all[*appsv1.StatefulSet](skerry(t, `image: {tag: "v1@`+digest+`"}`, nil))[0]
	if tagged.Labels["app.kubernetes.io/version"] != "v1" {
		t.Errorf("the labels of a tag with a digest are %v", tagged.Labels)
	}
}

// kubectl apply cannot modify an existing job, so the job's name must change whenever its content does. Also, a failed job must keep
// its pod.
func TestJobsCanBeAppliedAgain(t *testing.T) {
	first, again, next := skerry(t, "", nil), skerry(t, "", nil), skerry(t, "image: {tag: v2}", nil)
	for _, name := range []string{"check", "setup", "decommission"} {
		job := first.job(t, name)
		if job.Name != again.job(t, name).Name || job.Name == next.job(t, name).Name {
			t.Errorf("the job is named %s, then %s, and with another image %s", job.Name, again.job(t, name).Name, next.job(t, name).Name)
		}
		if job.Spec.Template.Spec.RestartPolicy != corev1.RestartPolicyNever {
			t.Errorf("%s restarts %s", name, job.Spec.Template.Spec.RestartPolicy)
		}
	}
	upgraded := skerry(t, "", all[*appsv1.StatefulSet](first)[0])
	if !slices.Contains(upgraded.job(t, "setup").Spec.Template.Spec.Containers[0].Args, "-groups=4") {
		t.Error("an upgrade cannot create the cluster")
	}
	restoring := skerry(t, "init: {enabled: false}", nil).job(t, "setup").Spec.Template.Spec.Containers[0].Args
	if strings.Contains(fmt.Sprint(restoring), "-groups") {
		t.Errorf("without init the job runs %v", restoring)
	}
}

func TestRoutineWorkKeepsTheMajority(t *testing.T) {
	for replicas, evictions := range map[int]int{1: 0, 2: 0, 3: 1, 9: 1} {
		r := skerry(t, fmt.Sprint("replicas: ", replicas), nil)
		budget := all[*policyv1.PodDisruptionBudget](r)[0].Spec
		if budget.MaxUnavailable.IntValue() != evictions || *budget.UnhealthyPodEvictionPolicy != policyv1.IfHealthyBudget {
			t.Errorf("%d nodes have the budget %v", replicas, budget)
		}
	}
	set := all[*appsv1.StatefulSet](skerry(t, "replicas: 4", nil))[0]
	pod := set.Spec.Template.Spec
	grace := *pod.TerminationGracePeriodSeconds
	if !slices.Contains(pod.Containers[0].Args, "-shutdown.wait-for-quorum=3000s") || grace < 3000+5+10 || grace >= 3600 {
		t.Errorf("a node runs with %v, and is killed after %d s", pod.Containers[0].Args, *pod.TerminationGracePeriodSeconds)
	}
	_, err := render(chartDir, "skerry", "replicas: 2", set)
	if err == nil || !strings.Contains(err.Error(), "4 nodes cannot become 2") {
		t.Errorf("4 to 2: %v", err)
	}
}

// Flux appends +REVISION to the chart's version. A label must not contain that sign, or be longer than 63 characters.
func TestLabelsWithRevision(t *testing.T) {
	dir := t.TempDir()
	version := "0.1.0+" + strings.Repeat("a", 49) + ".12"
	chart := fmt.Sprintf("{apiVersion: v2, name: skerry, version: %s, appVersion: 0.1.0+abc}", version)
	if err := os.CopyFS(dir, os.DirFS(chartDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte(chart), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := render(dir, "skerry", cases["routers"], nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, object := range decode(t, files) {
		for name, value := range object.(metav1.Object).GetLabels() {
			if problems := validation.IsValidLabelValue(value); len(problems) > 0 {
				t.Errorf("%T has the label %s=%s: %v", object, name, value, problems)
			}
		}
	}
}

// This test covers the invariant "Uninstall leaves only volumes" in helm/DESIGN.md. Jobs that are not the chart's must stay.
func TestUninstallDeletesLeftoverJobs(t *testing.T) {
	var jobs []runtime.Object
	for name, instance := range map[string]string{"skerry-setup-0123abcd": "skerry", "skerry-setup-4567abcd": "other", "skerry-backup": "skerry"} {
		labels := map[string]string{"app.kubernetes.io/instance": instance}
		jobs = append(jobs, &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: namespace, Labels: labels}})
	}
	deleted := func(r release) (names []string) {
		for _, job := range all[*batchv1.Job](r) {
			if job.Annotations["helm.sh/hook"] == "post-delete" && *job.Spec.Completions == 0 {
				names = append(names, job.Name)
			}
		}
		return names
	}
	template := skerry(t, "", nil)
	upgrade := skerry(t, "", all[*appsv1.StatefulSet](template)[0], jobs...)
	if got := deleted(upgrade); !slices.Equal(got, []string{upgrade.job(t, "decommission").Name, "skerry-check", "skerry-setup-0123abcd"}) {
		t.Errorf("an uninstall deletes %v", got)
	}
	if got := deleted(template); len(got) > 0 {
		t.Errorf("kubectl apply would create %v", got)
	}
}

func TestEveryJobHasADeadline(t *testing.T) {
	r := skerry(t, "jobs: {timeout: 1h010m}\ndecommission: {timeout: 2m30s}", nil, &corev1.Pod{})
	want := map[string]int64{"check": 900, "cleanup": 900, "decommission": 900 + 150, "setup": 900 + 2*4200}
	for _, job := range all[*batchv1.Job](r) {
		if got := job.Spec.ActiveDeadlineSeconds; got == nil || *got != want[job.Spec.Template.Labels["skerry/job"]] {
			t.Errorf("job %s has a wrong deadline or none", job.Name)
		}
	}
	if all[*corev1.Pod](r)[0].Spec.ActiveDeadlineSeconds == nil {
		t.Error("helm test has no deadline")
	}
}

// admits reports whether the release's network policy lets a pod of its namespace reach a port of the nodes.
func (r release) admits(t *testing.T, from labels.Set, port int32) bool {
	return r.admitsFrom(t, namespace, from, port)
}

func (r release) admitsFrom(t *testing.T, fromNamespace string, from labels.Set, port int32) bool {
	matches := func(peer networkingv1.NetworkPolicyPeer) bool {
		inNamespace := fromNamespace == namespace
		if peer.NamespaceSelector != nil {
			name := labels.Set{corev1.LabelMetadataName: fromNamespace}
			inNamespace = labels.SelectorFromSet(peer.NamespaceSelector.MatchLabels).Matches(name)
		}
		isPod := peer.PodSelector == nil || labels.SelectorFromSet(peer.PodSelector.MatchLabels).Matches(from)
		return inNamespace && isPod
	}
	covers := func(p networkingv1.NetworkPolicyPort) bool {
		return p.Port.IntVal <= port && port <= *cmp.Or(p.EndPort, &p.Port.IntVal)
	}
	policies := all[*networkingv1.NetworkPolicy](r)
	if len(policies) == 0 || len(r.selected(t, "the policy", &policies[0].Spec.PodSelector)) < len(r.pods()) {
		return true
	}
	return slices.ContainsFunc(policies[0].Spec.Ingress, func(rule networkingv1.NetworkPolicyIngressRule) bool {
		return (len(rule.From) == 0 || slices.ContainsFunc(rule.From, matches)) && slices.ContainsFunc(rule.Ports, covers)
	})
}

// This test covers the invariant "Only own pods reach the nodes". Port 4143 stands for a sidecar's.
func TestNetworkPolicy(t *testing.T) {
	const listed = "[{podSelector: {matchLabels: {app: listed}}}]"
	ports := []int32{4143, 9095, 9096, 9097, 9099}
	for _, c := range []struct {
		values, app string
		open        []int32
	}{
		{"routers: {enabled: true}", "other", []int32{4143, 9095, 9096}},
		{"networkPolicy: {nodeClients: " + listed + "}", "other", []int32{4143, 9095, 9096}},
		{"networkPolicy: {nodeClients: " + listed + "}", "listed", []int32{4143, 9095, 9096, 9097}},
		{"networkPolicy: {clients: " + listed + "}", "other", []int32{9096}},
		{"networkPolicy: {clients: " + listed + "}", "listed", []int32{4143, 9095, 9096}},
		{"networkPolicy: {httpClients: " + listed + "}", "other", []int32{4143, 9095}},
		{"networkPolicy: {httpClients: " + listed + "}", "listed", []int32{4143, 9095, 9096}},
		{"networkPolicy: {enabled: false}", "other", ports},
		// This is --reuse-values with a release of 0.7.0.
		{"openShift: null\nnetworkPolicy: {enabled: true, nodeClients: null}", "other", []int32{4143, 9095, 9096}},
	} {
		r := skerry(t, c.values, nil)
		pods := r.pods()
		pods["test"] = corev1.PodTemplateSpec{ObjectMeta: all[*corev1.Pod](r)[0].ObjectMeta}
		for _, port := range ports {
			if got := r.admits(t, labels.Set{"app": c.app}, port); got != slices.Contains(c.open, port) {
				t.Errorf("%s: the %s pod reaches port %d: %t", c.values, c.app, port, got)
			}
			for name, pod := range pods {
				if !r.admits(t, pod.Labels, port) {
					t.Errorf("%s: %s cannot reach port %d", c.values, name, port)
				}
			}
		}
	}
}

// Policies add up, so a rule that admits every source would open a namespace that denies all traffic.
func TestNetworkPolicyAdmitsOnlyListedNamespaces(t *testing.T) {
	const listed = "[{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: listed}}}]"
	for values, open := range map[string][]int32{
		"routers: {enabled: true}":                          nil,
		"networkPolicy: {clients: null, httpClients: null}": nil,
		"networkPolicy: {clients: " + listed + "}":          {4143, 9095},
		"networkPolicy: {httpClients: " + listed + "}":      {9096},
		"networkPolicy: {nodeClients: " + listed + "}":      {9097},
		"networkPolicy: {raftClients: " + listed + "}":      {9099},
	} {
		r := skerry(t, values, nil)
		for _, pod := range r.pods() { // Another namespace may have a release of the same name.
			for _, port := range []int32{4143, 9095, 9096, 9097, 9099} {
				if r.admitsFrom(t, "other", pod.Labels, port) {
					t.Errorf("%s: any namespace reaches port %d", values, port)
				}
				if got := r.admitsFrom(t, "listed", pod.Labels, port); got != slices.Contains(open, port) {
					t.Errorf("%s: the listed namespace reaches port %d: %t", values, port, got)
				}
			}
		}
	}
	skerry(t, "{serviceMonitor: {enabled: true}, networkPolicy: {enabled: false}}", nil) // No policy needs no list.
}

// The admin API has a port of its own so that it can be closed, and must not count as a sidecar.
func TestNetworkPolicyClosesTheAdminPort(t *testing.T) {
	const operators = "\nnetworkPolicy: {nodeClients: [{podSelector: {matchLabels: {app: operator}}}]}"
	for values, admin := range map[string]int32{
		"extraArgs: [-admin.address=:9098]":                                        9098,
		"config: {admin: {address: '0.0.0.0:800'}}":                                800,
		"config: '{storage.backend: none, admin.address: \"${POD_IP}:19000\"}'":    19000,
		"routers: {enabled: true, extraArgs: [--admin.address, '$(POD_IP):9100']}": 9100,
	} {
		r, other := skerry(t, values+operators, nil), labels.Set{"app": "other"}
		if r.admits(t, other, admin) || !r.admits(t, labels.Set{"app": "operator"}, admin) {
			t.Errorf("%s: port %d is not open to operators alone", values, admin)
		}
		if !r.admits(t, other, 4143) || !r.admits(t, other, 9095) || !r.admits(t, other, 19001) {
			t.Errorf("%s: a public port is closed", values)
		}
	}
	r := skerry(t, "extraArgs: ['-admin.address=:$(PORT)']", nil)
	if r.admits(t, labels.Set{}, 9098) || !r.admits(t, labels.Set{}, 9095) {
		t.Error("with an unknown admin port, not only the client port is open")
	}
}

// The chart cannot read the user's own config file, so that file must not open an admin port among the sidecars' ports.
func TestOwnConfigFileOpensNoAdminPort(t *testing.T) {
	for values, want := range map[string]int{
		"extraArgs: [-config.file=/a]":                                    1,
		"routers: {enabled: true, extraArgs: [--config.file, /a]}":        1,
		"extraArgs: [-config.file=/a, -admin.address=:9098]":              0,
		"{extraArgs: [-config.file=/a], networkPolicy: {enabled: false}}": 0,
		"{config: {admin.address: ':9098'}, routers: {enabled: true}}":    0,
	} {
		overridden := 0
		for _, pod := range skerry(t, values, nil).pods() {
			if args := pod.Spec.Containers[0].Args; args[0] != "kubernetes" && slices.Contains(args, "-admin.address=") {
				overridden++
			}
		}
		if overridden != want {
			t.Errorf("%s: %d kinds of server ignore the file's admin port, want %d", values, overridden, want)
		}
	}
}

func TestClientsCanPreferTheirZone(t *testing.T) {
	for _, service := range all[*corev1.Service](skerry(t, "service: {trafficDistribution: PreferClose}", nil)) {
		if set := service.Spec.TrafficDistribution != nil; set != (service.Name == "skerry") {
			t.Errorf("service %s prefers a zone: %t", service.Name, set)
		}
	}
}

// Helm turns on and off into booleans, and numbers into floats. The job must get them as they were written, and no node may restart.
func TestSettingsBecomeArguments(t *testing.T) {
	r := skerry(t, `settings: {backup-keep: 24, backup-to: "/a: b", job-bytes: 1073741824, merging: on, rebalance: off}`, nil)
	want := []string{"backup-keep=24", "backup-to=/a: b", "job-bytes=1073741824", "merging=on", "rebalance=off"}
	if args := r.job(t, "setup").Spec.Template.Spec.Containers[0].Args; !slices.Equal(args[len(args)-len(want):], want) {
		t.Errorf("the job's arguments are %q", args)
	}
	nodes := func(r release) string { return all[*appsv1.StatefulSet](r)[0].Spec.Template.String() }
	if nodes(r) != nodes(skerry(t, "", nil)) {
		t.Error("the settings change the nodes' pods")
	}
}

// In a container's arguments, Kubernetes replaces $(NAME) with a variable, and $$ with one dollar sign.
func TestSettingsEscapeDollarSigns(t *testing.T) {
	r := skerry(t, `settings: {backup-to: "/backups/$(HOME)/a$$b/${NAME}"}`, nil)
	args := r.job(t, "setup").Spec.Template.Spec.Containers[0].Args
	const want = "backup-to=/backups/$$(HOME)/a$$$$b/$${NAME}"
	if got := args[len(args)-1]; got != want {
		t.Errorf("the job's last argument is %q, want %q", got, want)
	}
}
