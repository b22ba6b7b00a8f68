{{- if (.Values.config.runtime_config | default dict).file }}
{{- fail "config.runtime_config.file does not exist in these pods: remove it, and put the per-tenant limits in the value overrides" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skerry.name" . }}
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
data:
  skerry.yaml: |
    {{- toYaml .Values.config | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skerry.name" . }}-overrides
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
data:
  overrides.yaml: |
    {{- toYaml (dict "overrides" .Values.overrides) | nindent 4 }}
