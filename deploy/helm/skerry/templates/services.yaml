# The headless service, which gives each node's pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skerry.name" . }}-internal
  namespace: {{ $.Release.Namespace | quote }}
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
# The client service, which selects the ready pods that run a router.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skerry.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  # Prometheus discovers nodes through the headless service, and routers through this one.
  labels: {{- include "skerry.labels" (list . (.Values.routers.enabled | ternary "router" "clients")) | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  # Select by a dedicated label, so that the nodes keep serving until separate routers take over, and vice versa.
  selector:
    app.kubernetes.io/name: skerry
    app.kubernetes.io/instance: {{ .Release.Name }}
    skerry/serves-clients: "true"
  ports:
  - {name: grpc, port: 9095, targetPort: grpc}
  - {name: http, port: 9096, targetPort: http}
