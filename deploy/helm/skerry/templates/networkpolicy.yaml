{{- /* With --reuse-values, a chart from before the value openShift passes on its own default, which was to have no policy. */}}
{{- if not (or .Values.networkPolicy.enabled (hasKey .Values "openShift")) }}
{{- fail "--reuse-values keeps networkPolicy.enabled=false from the earlier chart's defaults, so any pod could delete tenants: use --reset-then-reuse-values, or add --set networkPolicy.enabled=true" }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- if and .Values.serviceMonitor.enabled (not .Values.networkPolicy.httpClients) }}
{{- fail "serviceMonitor.enabled needs networkPolicy.httpClients, or the policy may block scraping: add [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE_OF_PROMETHEUS}}}]" }}
{{- end }}
{{- /* A rule without peers admits every source, even where another policy denies all traffic. */}}
{{- $namespace := list (dict "podSelector" dict) }}
{{- $release := dict "app.kubernetes.io/name" "skerry" "app.kubernetes.io/instance" .Release.Name }}
{{- /* Sidecars get the gaps between Skerry's ports. If a variable hides the admin port, no gap is known to be safe. */}}
{{- $admin := list }}
{{- $hidden := false }}
{{- range $values := list .Values .Values.routers }}
{{- $config := $values.config | default dict }}
{{- $flat := dict }}
{{- include "skerry.flatten" (list (kindIs "string" $config | ternary (toString $config | fromYaml) $config) "" $flat) }}
{{- with include "skerry.flag" (list $values.extraArgs "admin.address") | default (get $flat "admin.address") | trimPrefix "=" }}
{{- with regexFind ":[0-9]+$" . }}
{{- $admin = append $admin (trimPrefix ":" . | atoi) }}
{{- else }}
{{- $hidden = true }}
{{- end }}
{{- end }}
{{- end }}
{{- $taken := list }}
{{- range concat $admin (list 9095 9096 9097 9099 65536) }}
{{- $taken = append $taken (printf "%05d" .) }}
{{- end }}
{{- $public := list (dict "port" 9095) }}
{{- $next := 1 }}
{{- range sortAlpha $taken }}
{{- if and (gt (atoi .) $next) (not $hidden) }}
{{- $public = append $public (dict "port" $next "endPort" (sub (atoi .) 1)) }}
{{- end }}
{{- $next = add1 (atoi .) }}
{{- end }}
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
  # The ranges are for sidecars, such as a service mesh's. Skerry's ports have entries of their own, because some plugins ignore endPort.
  - ports: [{port: 9095}, {port: 9096}, {port: 9097}, {port: 9099}{{ range $admin }}, {port: {{ . }}}{{ end }}, {port: 1, endPort: 65535}]
    from:
    - podSelector:
        matchLabels: {{- toYaml $release | nindent 10 }}
  {{- with .Values.networkPolicy.nodeClients }}
  - ports: [{port: 9097}{{ range $admin }}, {port: {{ . }}}{{ end }}]
    from: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.networkPolicy.raftClients }}
  - ports: [{port: 9099}]
    from: {{- toYaml . | nindent 4 }}
  {{- end }}
  - ports: {{ toJson $public }}
    from: {{- .Values.networkPolicy.clients | default $namespace | toYaml | nindent 4 }}
  - ports: [{port: 9096}]
    from: {{- .Values.networkPolicy.httpClients | default $namespace | toYaml | nindent 4 }}
{{- end }}
