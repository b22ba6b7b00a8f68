package charttest

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// apiServer is a fake Kubernetes API server for the setup job and helm test. A pod is ready if its process passes the readiness probe.
type apiServer struct {
	// env holds the environment variables that point a job at this server.
	env []string
	// deleted receives the ordinal of each deleted pod. The test then starts the pod's replacement.
	deleted chan int

	mu       sync.Mutex
	outdated []int
	// owner is the id of the object that owns the test's pod.
	owner string
}

// serveAPI starts a fake API server. The last arguments are the ordinals of outdated pods. The server reports that these pods are not
// running, and that they belong to an earlier revision.
func (m machine) serveAPI(ctx context.Context, t *testing.T, probe *corev1.Probe, outdated ...int) *apiServer {
	a := &apiServer{deleted: make(chan int, 100), outdated: outdated}
	routes := http.NewServeMux()
	routes.HandleFunc("GET /apis/apps/v1/namespaces/"+namespace+"/statefulsets/skerry", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(appsv1.StatefulSet{
			ObjectMeta: metav1.ObjectMeta{UID: "the-set"},
			Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(m.pods))}, Status: appsv1.StatefulSetStatus{UpdateRevision: "new"},
		})
	})
	routes.HandleFunc("GET /api/v1/namespaces/"+namespace+"/pods", func(w http.ResponseWriter, _ *http.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		var list corev1.PodList
		for number := range m.pods {
			pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("skerry-", number)}}
			if !slices.Contains(a.outdated, number) {
				pod.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: "new"}
				pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "metastore", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
			}
			code, _ := m.ask(ctx, m.probeURL(number, probe))
			if code == http.StatusOK {
				pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			}
			list.Items = append(list.Items, pod)
		}
		_ = json.NewEncoder(w).Encode(list)
	})
	routes.HandleFunc("DELETE /api/v1/namespaces/"+namespace+"/pods/{name}", func(_ http.ResponseWriter, r *http.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		at := slices.IndexFunc(a.outdated, func(number int) bool { return r.PathValue("name") == fmt.Sprint("skerry-", number) })
		if at < 0 || r.Header.Get("Authorization") != "Bearer token" {
			t.Errorf("pod %s is deleted with %q", r.PathValue("name"), r.Header.Get("Authorization"))
			return
		}
		a.deleted <- a.outdated[at]
		a.outdated = slices.Delete(a.outdated, at, at+1)
	})
	routes.HandleFunc("PATCH /api/v1/namespaces/"+namespace+"/pods/skerry-test", func(_ http.ResponseWriter, r *http.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		var pod corev1.Pod
		if json.NewDecoder(r.Body).Decode(&pod) == nil && r.Header.Get("Content-Type") == "application/merge-patch+json" {
			a.owner = string(pod.OwnerReferences[0].UID)
		}
	})
	server := httptest.NewTLSServer(routes)
	t.Cleanup(server.Close)
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	a.env = []string{"KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port}
	account := filepath.Join(m.dir, "account")
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, content := range map[string][]byte{"token": []byte("token"), "namespace": []byte(namespace), "ca.crt": authority} {
		err := os.MkdirAll(account, 0o700)
		if err == nil {
			err = os.WriteFile(filepath.Join(account, name), content, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return a
}
