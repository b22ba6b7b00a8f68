package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// accountFolder is where Kubernetes puts the credentials of a pod's service account.
	accountFolder = "/var/run/secrets/kubernetes.io/serviceaccount"
	apiTimeout    = 10 * time.Second
	// maxResponseBytes is large enough for the pod list of the largest cluster.
	maxResponseBytes = 32 << 20
)

// api makes the few calls to Kubernetes that the commands need. The official client library would double the size of the binary.
type api struct {
	server, namespace, folder string
	http                      *http.Client
}

func openAPI(env func(string) (string, bool), folder string) (*api, error) {
	host, _ := env("KUBERNETES_SERVICE_HOST")
	port, _ := env("KUBERNETES_SERVICE_PORT")
	namespace, err := os.ReadFile(filepath.Join(folder, "namespace"))
	authorities, caErr := os.ReadFile(filepath.Join(folder, "ca.crt"))
	roots := x509.NewCertPool()
	if host == "" || err != nil || caErr != nil || !roots.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("this command must run in a pod that has a service account in %s", folder)
	}
	return &api{
		server: "https://" + net.JoinHostPort(host, port), namespace: strings.TrimSpace(string(namespace)), folder: folder,
		http: &http.Client{Timeout: apiTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

type metadata struct {
	Name, UID           string
	Generation          int64
	Labels, Annotations map[string]string
	DeletionTimestamp   string
}

type statefulSet struct {
	Metadata metadata
	Spec     struct {
		Replicas int
		Selector struct{ MatchLabels map[string]string }
	}
	Status struct {
		ObservedGeneration int64
		UpdateRevision     string
	}
}

type pod struct {
	Metadata metadata
	Status   struct {
		StartTime         time.Time
		Conditions        []condition
		ContainerStatuses []containerStatus
	}
}

type condition struct {
	Type, Status       string
	LastTransitionTime time.Time
}

type containerStatus struct {
	Name             string
	State, LastState struct {
		Running    *struct{}
		Terminated *struct{ ExitCode int }
	}
}

// nodeContainer is the name of the container that runs the node.
const nodeContainer = "metastore"

func (p pod) node() containerStatus {
	for _, status := range p.Status.ContainerStatuses {
		if status.Name == nodeContainer {
			return status
		}
	}
	return containerStatus{}
}

func (p pod) readiness() condition {
	for _, c := range p.Status.Conditions {
		if c.Type == "Ready" {
			return c
		}
	}
	return condition{}
}

func (p pod) ready() bool { return p.readiness().Status == "True" }

func (p pod) revision() string { return p.Metadata.Labels["controller-revision-hash"] }

// removed reports whether the container is down after exiting with code 0. A node that the cluster has removed exits with that code
// at every start.
func (p pod) removed() bool {
	node := p.node()
	return node.State.Running == nil && node.LastState.Terminated != nil && node.LastState.Terminated.ExitCode == 0
}

func (a *api) statefulSet(ctx context.Context, name string) (set statefulSet, err error) {
	body, err := a.call(ctx, http.MethodGet, "/apis/apps/v1/namespaces/"+a.namespace+"/statefulsets/"+name, nil)
	if err == nil {
		err = json.Unmarshal(body, &set)
	}
	return set, err
}

// pods returns the pods of a set by their names.
func (a *api) pods(ctx context.Context, set statefulSet) (map[string]pod, error) {
	var selector []string
	for name, value := range set.Spec.Selector.MatchLabels {
		selector = append(selector, name+"="+value)
	}
	var list struct{ Items []pod }
	body, err := a.call(ctx, http.MethodGet, "/api/v1/namespaces/"+a.namespace+"/pods?labelSelector="+url.QueryEscape(strings.Join(selector, ",")), nil)
	if err == nil {
		err = json.Unmarshal(body, &list)
	}
	pods := map[string]pod{}
	for _, p := range list.Items {
		pods[p.Metadata.Name] = p
	}
	return pods, err
}

// delete deletes a pod. It leaves the pod alone if a newer pod of the same name has replaced it.
func (a *api) delete(ctx context.Context, p pod) error {
	options := fmt.Appendf(nil, `{"preconditions":{"uid":%q}}`, p.Metadata.UID)
	_, err := a.call(ctx, http.MethodDelete, "/api/v1/namespaces/"+a.namespace+"/pods/"+p.Metadata.Name, options)
	return err
}

func (a *api) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	// Read the token for each call, because Kubernetes rotates it every hour.
	token, err := os.ReadFile(filepath.Join(a.folder, "token"))
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, a.server+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := a.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil || response.StatusCode/100 == 2 {
		return content, err
	}
	var status struct{ Message string }
	_ = json.Unmarshal(content, &status) // a proxy's error may not be JSON
	return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, status.Message)
}
