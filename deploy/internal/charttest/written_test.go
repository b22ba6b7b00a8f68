package charttest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/v2/loader"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// This file tests values as people write them.

// allParts turns on the parts of the chart that are off by default.
const allParts = `{routers: {enabled: true, autoscaling: {enabled: true}}, tls: {secretName: a}, serviceMonitor: {enabled: true},
  networkPolicy: {httpClients: [{podSelector: {}}]},
prometheusRule: {enabled: true}, bucketCA: {secretName: a}, serviceAccount: {create: true}}`

// eachKey visits the chart's own keys with their defaults. It does not enter the values that Kubernetes defines.
func eachKey(values map[string]any, above []string, visit func(path []string, standard any)) {
	for key, value := range values {
		path := append(slices.Clone(above), key)
		visit(path, value)
		if section, is := value.(map[string]any); is && !passedOn.MatchString(key) {
			eachKey(section, path, visit)
		}
	}
}

var passedOn = regexp.MustCompile(`^(resources|podSecurityContext|securityContext|retention|labels|pullPolicy)$`)

// with returns allParts with one more value. Helm merges the documents of a file.
func with(path []string, value string) string {
	parts := allParts
	if path[0] == "config" {
		parts += "\n---\nextraArgs: [-storage.backend=none]"
	}
	return parts + "\n---\n{" + strings.Join(path, ": {") + ": " + value + strings.Repeat("}", len(path))
}

// An empty key, as is left when its content is commented out, removes the default. The result must be that of the
// default, or an error that names the key. A text that looks like a number must stay a text.
func TestEveryKeyAsWritten(t *testing.T) {
	chart, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	hashes := regexp.MustCompile(`\b[0-9a-f]{8}\b`)
	eachKey(chart.Values, nil, func(path []string, standard any) {
		key := path[len(path)-1]
		t.Run(strings.Join(path, "."), func(t *testing.T) {
			result := func(value string) string {
				files, err := render(chartDir, "skerry", with(path, value), nil)
				if err != nil && !strings.Contains(err.Error(), key) {
					t.Errorf("the error for the value %s does not name the key: %v", value, err)
				}
				if err != nil {
					return ""
				}
				objects, _ := json.Marshal(decode(t, files))
				return hashes.ReplaceAllString(string(objects), "")
			}
			written, _ := json.Marshal(standard)
			if got := result("null"); got != "" && !passedOn.MatchString(key) && got != result(string(written)) {
				t.Error("the empty key differs from the default")
			}
			if _, text := standard.(string); text && key != "size" {
				if got := result(`"0042"`); got != "" && !strings.Contains(got, "0042") || result("0042") != "" {
					t.Error("the text 0042 is not kept")
				}
			}
		})
	})
}

func TestTenantsKeepTheirNames(t *testing.T) {
	for values, want := range map[string]string{
		`overrides: {"012345678901": {retention_period: 1y}}`:    "012345678901",
		`overrides: {12345678901: {retention_period: 1y}}`:       "12345678901",
		`overrides: "overrides: {0042: {retention_period: 1y}}"`: "0042",
		"overrides:\n  # a: {retention_period: 1y}":              "overrides: {}",
	} {
		for _, o := range all[*corev1.ConfigMap](skerry(t, values, nil)) {
			if file := o.Data["overrides.yaml"]; o.Name == "skerry-overrides" && !strings.Contains(file, want) {
				t.Errorf("%s becomes %s", values, file)
			}
		}
	}
}

func TestAsSubchart(t *testing.T) {
	dir := t.TempDir()
	const parent = `{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: skerry, version: "*", condition: skerry.enabled}]}`
	if err := os.CopyFS(filepath.Join(dir, "charts/skerry"), os.DirFS(chartDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte(parent), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := render(dir, "skerry", "global: {a: b}\nskerry: {enabled: true, replicas: 5, config: null, overrides: null,\n"+
		"extraArgs: [-storage.backend=none]}", nil)
	if err != nil {
		t.Fatal(err)
	}
	if sets := all[*appsv1.StatefulSet](release{decode(t, files)}); len(sets) != 1 || *sets[0].Spec.Replicas != 5 {
		t.Errorf("the stateful sets are %v", sets)
	}
}

func TestOldPodsKeepTheirConfig(t *testing.T) {
	before := skerry(t, "config: {log.level: warn}", nil)
	set := all[*appsv1.StatefulSet](before)[0]
	pod := &corev1.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
	existing := []runtime.Object{pod}
	for _, o := range all[*corev1.ConfigMap](before) {
		existing = append(existing, o)
	}
	for _, o := range existing {
		o.(metav1.Object).SetNamespace(namespace)
	}
	for _, o := range all[*corev1.ConfigMap](skerry(t, "config: {log.levle: warn}", set, existing...)) {
		if o.Name == configOf(pod.Spec) && o.Data["skerry.yaml"] == "log.level: warn\nstorage.backend: none\n" {
			return
		}
	}
	t.Error("the upgrade changes or deletes the config map of the old pods")
}

func TestNameOfAllNodesIsAbsolute(t *testing.T) {
	for owner, pod := range skerry(t, "routers: {enabled: true}", nil).pods() {
		c := pod.Spec.Containers[0]
		if text := fmt.Sprint(c.Args, c.Env); !strings.Contains(text, domain+".:") || regexp.MustCompile(`[= ]`+domain+":").MatchString(text) {
			t.Errorf("%s has %s", owner, text)
		}
	}
}

func TestCheckHook(t *testing.T) {
	m := machine{binary: binary(t), dir: t.TempDir(), pods: 3}
	for values, want := range map[string]string{
		"extraArgs: [-log.levle=warn]":                      "log.levle",
		"config: {log.levle: warn}":                         "log.levle",
		"routers: {enabled: true, config: {groups: 1}}":     "groups",
		"overrides: {a: {retention_period: soon}}":          "soon",
		"settings: {backup-keep: 7d}":                       "backup-keep=7d",
		"settings: {backup-every: 1ms}":                     "backup-every",
		"settings: {backup-keep: 7}":                        "",
		`config: {log.level: "${OF_A_NEW_SECRET}"}`:         "",
		`config: {storage.backend: "${UNSET:-filesystem}"}`: "no storage is chosen",
		"extraArgs: [-storage.filesystem.dir, /bucket]":     "",
		"extraArgs: [-storage.backend=s3, '-storage.s3.endpoint=$(HOST):$(PORT)', '-storage.s3.bucket-name=$(NAME)']": "",

		cases["S3"]: "", cases["routers"]: "", cases["extended"]: "",
	} {
		r, failures := skerry(t, values, nil), ""
		for _, container := range r.job(t, "check").Spec.Template.Spec.Containers {
			container.Args = slices.Insert(container.Args, 2, "-dir="+filepath.Join(m.dir, "skerry-check"))
			if out, err := m.command(t.Context(), t, r, 0, container).CombinedOutput(); err != nil {
				failures += string(out)
			}
		}
		if (failures == "") != (want == "") || !strings.Contains(failures, want) {
			t.Errorf("%s: the hook's failures are %q, want %q", values, failures, want)
		}
	}
}

func TestCheckMountsOnlyTheConfigFile(t *testing.T) {
	pod := skerry(t, `
extraArgs: [-config.file, /mine/skerry.yaml]
extraVolumes: [{name: check, secret: {secretName: mine}}, {name: b, configMap: {name: b}}, {name: c, persistentVolumeClaim: {claimName: c}}]
extraVolumeMounts: [{name: check, mountPath: /mine/}, {name: b, mountPath: /min}, {name: c, mountPath: /mine/skerry.yaml}]
`, nil).job(t, "check").Spec.Template.Spec
	volumes, mounts := pod.Volumes, pod.Containers[0].VolumeMounts
	if len(volumes) != 2 || len(mounts) != 2 || !*volumes[1].Secret.Optional ||
		mounts[1].MountPath != "/mine/" || mounts[1].Name != volumes[1].Name || volumes[0].Name == volumes[1].Name {
		t.Errorf("the check has the volumes %v, and the mounts %v", volumes, mounts)
	}
}

// A parent chart creates its objects after the hooks of a first install. Argo CD runs the hooks of an upgrade then too.
func TestFirstInstallNeedsNoOtherObjects(t *testing.T) {
	for values, want := range map[string]string{
		"{}":                             "pre-install,pre-upgrade",
		"serviceAccount: {create: true}": "pre-install,pre-upgrade",
		"serviceAccountName: pyroscope":  "pre-upgrade",
		"imagePullSecrets: [{name: a}]":  "pre-upgrade",
		"priorityClassName: high":        "pre-upgrade",

		"{imagePullSecrets: [{name: a}], jobs: {syncWaves: true}}": "pre-upgrade",
	} {
		r := skerry(t, values, nil)
		if got := r.job(t, "check").Annotations["helm.sh/hook"]; got != want {
			t.Errorf("%s: the check runs at %s, want %s", values, got, want)
		}
		// Argo CD syncs phase by phase, and in a phase wave by wave. Objects without annotations are in wave 0 of the phase Sync.
		order := func(o metav1.Object) string {
			return o.GetAnnotations()["argocd.argoproj.io/hook"] + o.GetAnnotations()["argocd.argoproj.io/sync-wave"]
		}
		got := fmt.Sprintf("%q", []string{order(r.job(t, "check")), order(r.job(t, "decommission")), order(r.job(t, "setup")),
			order(all[*appsv1.StatefulSet](r)[0]), order(all[*policyv1.PodDisruptionBudget](r)[0])})
		// By default no unhealthy object of the same application holds an upgrade back.
		if got != map[bool]string{true: `["Sync0" "Sync1" "2" "2" "2"]`, false: `["" "" "0" "0" "0"]`}[strings.Contains(values, "syncWaves")] {
			t.Errorf("%s: Argo CD's order is %s", values, got)
		}
	}
}

func TestObjectsNameTheirNamespace(t *testing.T) {
	for name, values := range cases {
		for _, object := range skerry(t, values, nil).objects {
			if o := object.(metav1.Object); o.GetNamespace() != namespace {
				t.Errorf("%s: %T %s has the namespace %q", name, object, o.GetName(), o.GetNamespace())
			}
		}
	}
}

func TestFurtherOverridesKeepThoseOfTheValues(t *testing.T) {
	const own, limits = "/etc/skerry/overrides/overrides.yaml", "\noverrides: {shop: {retention_period: 365d}}"
	for values, want := range map[string]string{
		tlsValues + "extraArgs: [-auth.file=/etc/skerry/auth/other.yaml]": own,
		"config: '{}'\nextraArgs: [-config.file=/a]":                      own,

		limits:                                 own,
		"extraArgs: [-runtime-config.file=/a]": "/a",
		"extraArgs: [-runtime-config.file=/a]" + limits:                  own + ",/a",
		"extraArgs: [--runtime-config.file, '/a,/b']" + limits:           own + ",/a,/b",
		"extraArgs: [-runtime-config.file=]" + limits:                    own,
		"extraArgs: ['-runtime-config.file=/a," + own + "']" + limits:    "/a," + own,
		"extraArgs: [-zone=b, -shutdown.delay=1s]\nconfig: {zone: a}":    own,
		"config: {http: {address: ':9096'}, runtime_config: {file: ''}}": own,
	} {
		got := ""
		for _, arg := range all[*appsv1.StatefulSet](skerry(t, values, nil))[0].Spec.Template.Spec.Containers[0].Args {
			if files, found := strings.CutPrefix(arg, "-runtime-config.file="); found {
				got = files
			}
		}
		if got != want {
			t.Errorf("%s: the nodes read %q, want %q", values, got, want)
		}
	}
}
