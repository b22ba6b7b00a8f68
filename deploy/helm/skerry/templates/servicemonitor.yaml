{{- if .Values.serviceMonitor.enabled }}
{{- $endpoint := dict "port" "http" }}
{{- if .Values.tls.secretName }}
{{- /* Set the TLS server name, because Prometheus connects to pod IPs while certificates contain DNS names. */}}
{{- $server := printf "%s.%s.svc.%s" (include "skerry.name" .) .Release.Namespace .Values.clusterDomain }}
{{- $ca := dict "secret" (dict "name" .Values.tls.secretName "key" "ca.crt") }}
{{- $endpoint = dict "port" "http" "scheme" "https" "tlsConfig" (dict "ca" $ca "serverName" $server) }}
{{- end }}
{{- $endpoint = merge (deepCopy (.Values.serviceMonitor.endpoint | default dict)) $endpoint }}
{{- /* Nodes and routers have separate services, but alerts and dashboards expect one job label for both. */}}
{{- $job := dict "action" "replace" "targetLabel" "job" "replacement" (include "skerry.name" .) }}
{{- $_ := set $endpoint "relabelings" (prepend ($endpoint.relabelings | default list) $job) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "skerry.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "skerry.labels" (list . "node") | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: skerry
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions:
    - {key: app.kubernetes.io/component, operator: In, values: [node, router]}
  endpoints:
  - {{- toYaml $endpoint | nindent 4 }}
{{- end }}
