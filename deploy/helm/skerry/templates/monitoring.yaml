{{- with .Values.prometheusRule }}
{{- if .enabled }}
{{- $values := . }}
{{- $own := printf "namespace=%q, job=%q" $.Release.Namespace (include "skerry.name" $) }}
{{- $rules := list }}
{{- $unknown := .disabled }}
{{- range (first ($.Files.Get "monitoring/alerts.yaml" | fromYaml).groups).rules }}
{{- $unknown = without $unknown .alert }}
{{- if not (has .alert $values.disabled) }}
{{- $_ := set . "expr" (replace `job=~".*skerry.*"` $own .expr) }}
{{- $_ := merge .labels $values.alertLabels }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- if $unknown }}
{{- fail (printf "prometheusRule.disabled: there is no alert %s; docs/runbooks.md lists all" (join ", " $unknown)) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "skerry.name" $ }}
  labels: {{- merge (deepCopy .labels) (include "skerry.labels" (list $ "monitoring") | fromYaml) | toYaml | nindent 4 }}
spec:
  groups:
  - name: skerry
    rules: {{- toYaml $rules | nindent 4 }}
{{- end }}
{{- end }}
{{- with .Values.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skerry.name" $ }}-dashboards
  labels: {{- merge (deepCopy .labels) (include "skerry.labels" (list $ "monitoring") | fromYaml) | toYaml | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data: {{- ($.Files.Glob "monitoring/*.json").AsConfig | nindent 2 }}
{{- end }}
{{- end }}
