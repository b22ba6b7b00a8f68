apiVersion: v2
name: skerry
description: A metastore for Pyroscope v2 that grows by adding nodes and keeps working when one is lost.
type: application
version: 0.8.0
appVersion: 0.8.0
# unhealthyPodEvictionPolicy needs Kubernetes 1.27.
kubeVersion: ">=1.27.0-0"
