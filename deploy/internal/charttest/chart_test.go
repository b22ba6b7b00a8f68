package charttest

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const tlsValues = `
tls: {secretName: certificates, requireClientCert: true}
auth: {secretName: roles}
serviceMonitor: {enabled: true, labels: {team: sre}, endpoint: {interval: 15s}}
prometheusRule: {enabled: true}
dashboards: {enabled: true}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app.kubernetes.io/name: pyroscope}}}]
  httpClients: [{namespaceSelector: {}}]
`

var cases = map[string]string{
	"default": "",
	"TLS":     tlsValues,
	"S3": `
configSecret: bucket
config:
  storage:
    backend: s3
    s3: {endpoint: s3.example, bucket-name: profiles, access-key-id: "${KEY}", secret-access-key: "${SECRET}"}
overrides: {tenant-1: {retention_period: 7d}}
serviceAccountName: profiles
`,
	"Azure": `
config:
  storage: {backend: azure, azure: {account_name: account, container_name: profiles}}
  limits: {retention_period: 90d}
podLabels: {azure.workload.identity/use: "true"}
serviceAccountName: profiles
`,
	"routers":  tlsValues + "routers: {enabled: true, config: {grpc.max-connection-age: 10m}, autoscaling: {enabled: true}}\n",
	"extended": extendedValues,
	"one node": `
replicas: 1
oneNodePerHost: false
persistence: {size: 1Gi, storageClassName: fast}
`,
}

// pods returns the release's pod templates, by the name of the object that contains them.
func (r release) pods() map[string]corev1.PodTemplateSpec {
	pods := map[string]corev1.PodTemplateSpec{}
	for _, o := range all[*appsv1.StatefulSet](r) {
		pods[o.Name] = o.Spec.Template
	}
	for _, o := range all[*appsv1.Deployment](r) {
		pods[o.Name] = o.Spec.Template
	}
	for _, o := range all[*batchv1.Job](r) {
		pods[o.Name] = o.Spec.Template
	}
	return pods
}

// selected returns the pods that match a selector, and fails the test if there are none.
func (r release) selected(t *testing.T, who string, selector *metav1.LabelSelector) []corev1.PodTemplateSpec {
	t.Helper()
	fits, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		t.Fatal(err)
	}
	var found []corev1.PodTemplateSpec
	for _, pod := range r.pods() {
		if fits.Matches(labels.Set(pod.Labels)) {
			found = append(found, pod)
		}
	}
	if len(found) == 0 {
		t.Errorf("%s selects no pod: %s", who, fits)
	}
	return found
}

func portOf(pod corev1.PodTemplateSpec, name string) int32 {
	for _, port := range pod.Spec.Containers[0].Ports {
		if port.Name == name {
			return port.ContainerPort
		}
	}
	return 0
}

// Every reference from one object to another must resolve.
func TestReferences(t *testing.T) {
	for name, values := range cases {
		t.Run(name, func(t *testing.T) {
			r := skerry(t, values, nil)
			volumes := map[string]bool{"secret certificates": true, "secret roles": true, "secret bucket": true}
			for _, o := range all[*corev1.ConfigMap](r) {
				volumes["config map "+o.Name] = true
			}
			services := map[string]*corev1.Service{}
			for _, o := range all[*corev1.Service](r) {
				services[o.Name] = o
				for _, pod := range r.selected(t, "service "+o.Name, &metav1.LabelSelector{MatchLabels: o.Spec.Selector}) {
					for _, port := range o.Spec.Ports {
						// Pyroscope connects directly to pods, but uses the service's port number. So the service's port must equal
						// the container's port.
						if portOf(pod, port.TargetPort.StrVal) != port.Port {
							t.Errorf("service %s: no port %s with number %d in pod %v", o.Name, port.TargetPort.StrVal, port.Port, pod.Labels)
						}
					}
				}
			}
			for _, o := range all[*appsv1.StatefulSet](r) {
				if governing := services[o.Spec.ServiceName]; governing == nil || governing.Spec.ClusterIP != corev1.ClusterIPNone ||
					!governing.Spec.PublishNotReadyAddresses {
					t.Errorf("service %q does not give the pods their names before they are ready", o.Spec.ServiceName)
				}
				r.selected(t, "stateful set", o.Spec.Selector)
				for _, claim := range o.Spec.VolumeClaimTemplates {
					volumes["claim "+claim.Name] = true
				}
			}
			for _, o := range all[*policyv1.PodDisruptionBudget](r) {
				if n := len(r.selected(t, "disruption budget "+o.Name, o.Spec.Selector)); n != 1 {
					t.Errorf("disruption budget %s is for %d kinds of pods", o.Name, n)
				}
			}
			for _, o := range all[*autoscalingv2.HorizontalPodAutoscaler](r) {
				if _, ok := r.pods()[o.Spec.ScaleTargetRef.Name]; !ok {
					t.Errorf("autoscaler: no %s", o.Spec.ScaleTargetRef.Name)
				}
			}
			r.checkMonitor(t)
			for owner, pod := range r.pods() {
				if c := pod.Spec.Containers; pod.Labels["skerry/job"] == "check" {
					for i := range c { // The servers' flags are only parsed there.
						c[i].Args = c[i].Args[:slices.Index(c[i].Args, "--")]
					}
				}
				checkVolumes(t, owner, pod, volumes)
				checkPorts(t, owner, pod)
			}
		})
	}
}

// checkMonitor checks that each server is scraped exactly once.
func (r release) checkMonitor(t *testing.T) {
	t.Helper()
	for _, monitor := range all[*monitoringv1.ServiceMonitor](r) {
		fits, err := metav1.LabelSelectorAsSelector(&monitor.Spec.Selector)
		if err != nil {
			t.Fatal(err)
		}
		scraped := map[string]int{}
		for _, service := range all[*corev1.Service](r) {
			if !fits.Matches(labels.Set(service.Labels)) {
				continue
			}
			for _, pod := range r.selected(t, service.Name, &metav1.LabelSelector{MatchLabels: service.Spec.Selector}) {
				scraped[pod.Labels["app.kubernetes.io/component"]]++
			}
		}
		want := map[string]int{"node": 1}
		if len(all[*appsv1.Deployment](r)) > 0 {
			want["router"] = 1
		}
		if fmt.Sprint(scraped) != fmt.Sprint(want) {
			t.Errorf("scraped: %v, want %v", scraped, want)
		}
	}
}

func checkVolumes(t *testing.T, owner string, pod corev1.PodTemplateSpec, there map[string]bool) {
	t.Helper()
	mountable := map[string]bool{}
	for _, volume := range pod.Spec.Volumes {
		source := ""
		switch {
		case volume.Secret != nil:
			source = "secret " + volume.Secret.SecretName
			if *volume.Secret.DefaultMode != 0o440 {
				t.Errorf("%s: files of %s have mode %o", owner, source, *volume.Secret.DefaultMode)
			}
		case volume.ConfigMap != nil:
			source = "config map " + volume.ConfigMap.Name
		}
		if volume.EmptyDir == nil && !there[source] {
			t.Errorf("%s: volume %s is %q, which is not there", owner, volume.Name, source)
		}
		mountable[volume.Name] = true
	}
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, mount := range container.VolumeMounts {
			if !mountable[mount.Name] && !there["claim "+mount.Name] {
				t.Errorf("%s: no volume %s", owner, mount.Name)
			}
		}
		// Every absolute path in a flag must be in a mounted volume.
		for _, arg := range container.Args {
			_, file, _ := strings.Cut(arg, "=")
			if strings.HasPrefix(file, "/") &&
				!slices.ContainsFunc(container.VolumeMounts, func(m corev1.VolumeMount) bool { return strings.HasPrefix(file, m.MountPath+"/") }) {
				t.Errorf("%s: %s is in no volume", owner, arg)
			}
		}
	}
}

// checkPorts compares the ports in a server's flags with the container's declared ports.
func checkPorts(t *testing.T, owner string, pod corev1.PodTemplateSpec) {
	t.Helper()
	container := pod.Spec.Containers[0]
	var opened, told []int
	for _, arg := range container.Args {
		flag, address, _ := strings.Cut(arg, "=")
		if !strings.HasSuffix(flag, ".address") || address == "" {
			continue
		}
		_, port, err := net.SplitHostPort(address)
		if err != nil {
			t.Errorf("%s: %s: %v", owner, arg, err)
		}
		number, _ := strconv.Atoi(port)
		opened = append(opened, number)
	}
	for _, port := range container.Ports {
		told = append(told, int(port.ContainerPort))
	}
	slices.Sort(opened)
	slices.Sort(told)
	if !slices.Equal(opened, told) {
		t.Errorf("%s opens ports %v, and Kubernetes is told of %v", owner, opened, told)
	}
	for _, probe := range []*corev1.Probe{container.StartupProbe, container.LivenessProbe, container.ReadinessProbe} {
		if probe != nil && portOf(pod, probe.HTTPGet.Port.StrVal) == 0 {
			t.Errorf("%s: a probe asks port %s, which is not there", owner, probe.HTTPGet.Port.StrVal)
		}
	}
}

func TestPodLabels(t *testing.T) {
	nodes := all[*appsv1.StatefulSet](skerry(t, cases["Azure"], nil))[0]
	if got := nodes.Spec.Template.Labels; got["azure.workload.identity/use"] != "true" {
		t.Errorf("labels of nodes: %v", got)
	}
}

// Invalid values must be rejected before anything is installed.
func TestWrongValues(t *testing.T) {
	for values, want := range map[string]string{
		"replica: 3":                                  "replica",
		"config: {runtime_config: {file: x}}":         "the value overrides",
		"config: 'runtime-config.file: x'":            "the value overrides",
		"config: {data_dir: /other}":                  "the chart sets -data-dir=/data/skerry",
		"config: {shutdown: {wait-for-quorum: 1s}}":   "shutdown.wait-for-quorum in config would be ignored",
		"routers: {enabled: true, config: {zone: a}}": "zone in routers.config would be ignored",
		"config: {a: b}\nextraArgs: [-config.file=c]": "would replace the whole value config",
		tlsValues + "extraArgs: [-auth.file=a]":       "would replace all roles",
		"settings: {backup-evry: 1h}":                 "backup-evry",
		"settings: {backup-keep: [1]}":                "backup-keep",
		"overrides: {012345678901: {}}":               "put the name in quotes",
		"replicas: 0":                                 "minimum",
		"tls: {secret: x}":                            "secret",
		"routers: {autoscaling: {on: 1}}":             "on",
		"image: {digest: abc}":                        "digest",
		"bucketCA: {secretName: a, configMapName: b}": "not both",
		"auth: {secretName: roles}":                   "auth.secretName needs tls.secretName",

		"# no storage": "no storage is chosen",
		"config: {storage: {backend: filesystem, prefix: s3}}":           "config.storage.backend=none",
		"config: 'storage: {s3: {bucket_name: a}}'":                      "no storage is chosen",
		"config: {storage.backend: s3}\nextraArgs: [-storage.backend=]":  "no storage is chosen",
		"routers: {enabled: true, config: {storage: {backend: s3}}}":     "no storage is chosen",
		"serviceMonitor: {enabled: true}":                                "needs networkPolicy.httpClients",
		"openShift: null\nnetworkPolicy: {enabled: false} # as of 0.7.0": "--reset-then-reuse-values",
	} {
		if _, err := render(chartDir, "skerry", values, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", values, err, want)
		}
	}
}

// GitOps tools drop nulls.
func TestShippedValuesHaveNoNull(t *testing.T) {
	files, _ := filepath.Glob("../../helm/*.yaml")
	if len(files) == 0 {
		t.Fatal("found no values for Pyroscope")
	}
	for _, file := range append(files, chartDir+"/values.yaml") {
		values, err := common.ReadValuesFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if text, _ := json.Marshal(values); strings.Contains(string(text), ":null") {
			t.Errorf("%s has a null: %s", file, text)
		}
	}
}

// This test needs Pyroscope's chart, which is not in this repository. Get it with: helm pull grafana/pyroscope --untar
func TestPyroscope(t *testing.T) {
	dir := os.Getenv("PYROSCOPE_CHART")
	if dir == "" {
		t.Skip("NOT TESTED: pyroscope-values.yaml; set PYROSCOPE_CHART to the folder of Pyroscope's Helm chart")
	}
	checkPyroscope(t, dir, "pyroscope-values.yaml", 5)
	checkPyroscope(t, dir, "pyroscope-single-values.yaml", 1)
	checkPyroscope(t, dir, "pyroscope-single-dual-values.yaml", 1)
}

func checkPyroscope(t *testing.T, dir, file string, components int) {
	values, err := os.ReadFile("../../helm/" + file)
	if err != nil {
		t.Fatal(err)
	}
	files, err := render(dir, "pyroscope", string(values)+"\nalloy: {enabled: false}\n", nil)
	if err != nil {
		t.Fatal(err)
	}
	clients := 0
	r := release{decode(t, files)}
	for _, set := range all[*appsv1.StatefulSet](r) {
		if strings.HasSuffix(set.Name, "-metastore") && *set.Spec.Replicas > 0 {
			t.Errorf("%s has pods", set.Name)
		}
	}
	for name, pod := range r.pods() {
		args := pod.Spec.Containers[0].Args
		target := "all"
		for _, arg := range args {
			if value, ok := strings.CutPrefix(arg, "-target="); ok {
				target = value // the last one counts
			}
		}
		if strings.Contains(target, "metastore") || target == "all" {
			t.Errorf("%s runs a metastore", name)
		}
		var addresses []string
		for _, arg := range args {
			if address, ok := strings.CutPrefix(arg, "-metastore.address="); ok {
				addresses = append(addresses, address)
			}
		}
		if !slices.Equal(addresses, []string{"kubernetes:///skerry.$(NAMESPACE_FQDN):9095"}) {
			t.Errorf("%s has the metastore's addresses %q", name, addresses)
		}
		clients++
	}
	if clients < components {
		t.Errorf("only %d components", clients)
	}
}
