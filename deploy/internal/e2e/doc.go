// Package e2e tests the Helm chart on a real Kubernetes, under load. Each test creates a namespace, works only in it,
// and deletes it. The tests run only if SKERRY_E2E_KUBECONFIG is set: docs/development.md has the command.
package e2e
