{{- if .Values.networkPolicy.enabled }}
{{- $release := dict "app.kubernetes.io/name" "skerry" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "skerry.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $release | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: node}, {port: raft}]
    from:
    - podSelector:
        matchLabels: {{- toYaml $release | nindent 10 }}
  - ports: [{port: grpc}]
    {{- with .Values.networkPolicy.clients }}
    from: {{- toYaml . | nindent 4 }}
    {{- end }}
  - ports: [{port: http}]
{{- end }}
