{{- with .Values.prometheusRule }}
{{- if .enabled }}
{{- $values := . }}
{{- $own := printf "namespace=%q, job=%q" $.Release.Namespace (include "skerry.name" $) }}
{{- $groups := ($.Files.Get "monitoring/alerts.yaml" | fromYaml).groups }}
{{- $unknown := .disabled | default list }}
{{- range $groups }}
{{- $rules := list }}
{{- range .rules }}
{{- $unknown = without $unknown .alert }}
{{- if not (has .alert $values.disabled) }}
{{- $_ := set . "expr" (replace `job=~".*skerry.*"` $own .expr) }}
{{- $_ := merge .labels ($values.alertLabels | default dict) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set . "rules" $rules }}
{{- end }}
{{- if $unknown }}
{{- fail (printf "prometheusRule.disabled: there is no alert %s; docs/runbooks.md lists all" (join ", " $unknown)) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "skerry.name" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (deepCopy (.labels | default dict)) (include "skerry.labels" (list $ "monitoring") | fromYaml) | toYaml | nindent 4 }}
spec:
  groups: {{- toYaml $groups | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skerry.name" $ }}-dashboards
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (deepCopy (.labels | default dict)) (include "skerry.labels" (list $ "monitoring") | fromYaml) | toYaml | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data: {{- ($.Files.Glob "monitoring/*.json").AsConfig | nindent 2 }}
{{- end }}
{{- end }}
