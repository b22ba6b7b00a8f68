# Gives each node's pod a name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skerry.name" . }}-internal
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
  {{- with .Values.service.internalAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "skerry.selector" (list . "node") | nindent 4 }}
  ports:
  - {name: http, port: 9096, targetPort: http}
  - {name: node, port: 9097, targetPort: node}
  - {name: raft, port: 9099, targetPort: raft}
---
# For clients: pods that run a router and are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skerry.name" . }}
  # Prometheus finds the nodes by the service above, and routers by this one.
  labels: {{- include "skerry.labels" (list . (.Values.routers.enabled | ternary "router" "clients")) | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  # By a label of its own, so that nodes serve on until routers take over, and the other way round.
  selector:
    app.kubernetes.io/name: skerry
    app.kubernetes.io/instance: {{ .Release.Name }}
    skerry/serves-clients: "true"
  ports:
  - {name: grpc, port: 9095, targetPort: grpc}
  - {name: http, port: 9096, targetPort: http}
