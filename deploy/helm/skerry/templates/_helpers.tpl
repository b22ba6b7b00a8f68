{{- define "skerry.name" -}}
{{- .Values.nameOverride | default (contains "skerry" .Release.Name | ternary .Release.Name (printf "%s-skerry" .Release.Name)) | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* Labels that select pods. Call with (list $ COMPONENT). */}}
{{- define "skerry.selector" -}}
{{- $ := index . 0 -}}
app.kubernetes.io/name: skerry
app.kubernetes.io/instance: {{ $.Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "skerry.labels" -}}
{{- $ := index . 0 -}}
{{ include "skerry.selector" . }}
app.kubernetes.io/version: {{ $.Values.image.tag | default "" | splitList "@" | first | default $.Chart.AppVersion | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
app.kubernetes.io/managed-by: {{ $.Release.Service }}
helm.sh/chart: {{ print $.Chart.Name "-" $.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{/* The DNS domain of the nodes' pods. */}}
{{- define "skerry.domain" -}}
{{ include "skerry.name" . }}-internal.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The name for all nodes. Without the last dot, a search domain with a wildcard record would answer for it. */}}
{{- define "skerry.allNodes" -}}
{{ include "skerry.domain" . | trimSuffix "." }}.
{{- end }}

{{/* The service account of nodes and routers, or nothing for the namespace's default. */}}
{{- define "skerry.serviceAccount" -}}
{{ .Values.serviceAccountName | default (.Values.serviceAccount.create | ternary (include "skerry.name" .) "") }}
{{- end }}

{{/* The service account of the setup job and of helm test. */}}
{{- define "skerry.jobAccount" -}}
{{ .Values.jobs.serviceAccountName | default (print (include "skerry.name" .) "-setup") }}
{{- end }}

{{/* Fields that all pods share. Call with (list $ VALUES). Scheduling fields that VALUES lacks are taken from the nodes' values. */}}
{{- define "skerry.pod" -}}
{{- $ := index . 0 }}
{{- $own := index . 1 -}}
{{- $context := $.Values.podSecurityContext }}
{{- if and $.Values.openShift $context }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end -}}
securityContext: {{ toJson $context }}
{{- with $.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with hasKey $own $key | ternary (get $own $key) (get $.Values $key) }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The service account of a pod that does not call the Kubernetes API. */}}
{{- define "skerry.noToken" -}}
automountServiceAccountToken: false
{{- with include "skerry.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The service account of a hook. */}}
{{- define "skerry.hookAccount" -}}
automountServiceAccountToken: false
{{- /* An account that the chart creates may not exist yet. */}}
{{- if and .Values.serviceAccountName (not .Values.serviceAccount.create) }}
serviceAccountName: {{ quote .Values.serviceAccountName }}
{{- end }}
{{- end }}

{{/* "true" if the hooks' pods name objects that a parent chart may create. */}}
{{- define "skerry.hooksNeedObjects" -}}
{{- $pod := print (include "skerry.pod" (list . .Values.jobs)) "\n" (include "skerry.hookAccount" .) | fromYaml }}
{{- if or $pod.serviceAccountName $pod.imagePullSecrets $pod.priorityClassName }}true{{ end }}
{{- end }}

{{/*
Argo CD runs upgrade hooks in the first sync too, before it creates any other object. With jobs.syncWaves they
run among those: the check in wave 0, the decommission in wave 1, and what changes the running pods in wave 2.
Call skerry.argoHook with (list $ WAVE).
*/}}
{{- define "skerry.argoHook" -}}
{{- if (first .).Values.jobs.syncWaves -}}
argocd.argoproj.io/hook: Sync
argocd.argoproj.io/sync-wave: {{ last . | quote }}
{{- end }}
{{- end }}

{{- define "skerry.afterHooks" -}}
argocd.argoproj.io/sync-wave: {{ empty .Values.jobs.syncWaves | ternary 0 2 | quote }}
{{- end }}

{{- define "skerry.container" -}}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- with .Values.image.digest }}
{{- $image = printf "%s@%s" $.Values.image.repository . }}
{{- end -}}
image: {{ quote $image }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}

{{/* The items of a list that may be empty, each on a line of its own. */}}
{{- define "skerry.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The pod template of a job or test. Call with (list $ NAME ARGS). The caller adds the service account. */}}
{{- define "skerry.jobPod" -}}
{{- $ := index . 0 }}
{{- $waits := not (has (index . 1) (list "decommission" "check")) -}}
metadata:
  labels:
    {{- include "skerry.selector" (list $ "job") | nindent 4 }}
    skerry/job: {{ index . 1 }}
    {{- with $.Values.jobs.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $.Values.jobs.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "skerry.pod" (list $ $.Values.jobs) | nindent 2 }}
  {{- with $.Values.jobs.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  # With OnFailure, Kubernetes would delete a failed pod and its log.
  restartPolicy: Never
  containers:
  - name: {{ index . 1 }}
    {{- include "skerry.container" $ | nindent 4 }}
    args: {{ toJson (index . 2) }}
    env: {{- include "skerry.clientEnv" (list $ (include "skerry.allNodes" $)) | nindent 4 }}
    resources: {{ toJson $.Values.jobs.resources }}
    terminationMessagePolicy: FallbackToLogsOnError
    {{- with $.Values.tls.secretName }}
    volumeMounts:
    - {name: tls, mountPath: /etc/skerry/tls, readOnly: true}
  volumes:
  # The secret is optional for the hook, because Argo CD runs hooks before its first sync has created the secret.
  - name: tls
    secret: {secretName: {{ quote . }}, defaultMode: 0440, optional: {{ $waits | not }}}
    {{- end }}
{{- end }}

{{/*
The deadline of a job whose command waits for a duration such as 1h30m. Kubernetes deletes the pod and its log at the deadline, so
the command gets 15 minutes more, in which the pod can start and the command can fail by itself.
*/}}
{{- define "skerry.deadline" -}}
{{- $seconds := 900 }}
{{- range regexFindAll "[0-9]+[hms]" . -1 }}
{{- $unit := get (dict "h" 3600 "m" 60 "s" 1) (trunc -1 .) }}
{{- $seconds = add $seconds (mul $unit (trimAll "hms" . | atoi)) }}
{{- end -}}
activeDeadlineSeconds: {{ $seconds }}
{{- end }}

{{/* The commands retry transient errors themselves, so a job gets a new pod only after an eviction. Call with a duration. */}}
{{- define "skerry.jobPolicy" -}}
{{ include "skerry.deadline" . }}
backoffLimit: 0
podFailurePolicy:
  rules:
  - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
{{- end }}

{{/* Flags of the jobs' commands, as a JSON list. */}}
{{- define "skerry.releaseArgs" -}}
{{ list (print "-statefulset=" (include "skerry.name" .)) (printf "-hosts=%s-#.%s" (include "skerry.name" .) (include "skerry.domain" .)) (print "-replicas=" .Values.replicas) | toJson }}
{{- end }}

{{/* Jobs are immutable, so their names end with this hash, which changes whenever the release does. */}}
{{- define "skerry.suffix" -}}
{{ print (toJson .Values) .Chart.Version .Chart.AppVersion .Release.Revision | sha256sum | trunc 8 }}
{{- end }}

{{/* Flags that nodes and routers share. */}}
{{- define "skerry.serverArgs" -}}
- -join={{ include "skerry.allNodes" . }}:9097
- -http.address=:9096
- -config.file=/etc/skerry/config/skerry.yaml
{{- if .Values.tls.secretName }}
- -tls.cert-file=/etc/skerry/tls/tls.crt
- -tls.key-file=/etc/skerry/tls/tls.key
- -tls.ca-file=/etc/skerry/tls/ca.crt
- -tls.require-client-cert={{ .Values.tls.requireClientCert }}
{{- end }}
{{- if .Values.auth.secretName }}
{{- if not .Values.tls.secretName }}
{{- fail "auth.secretName needs tls.secretName: without TLS, tokens would be sent in clear text" }}
{{- end }}
- -auth.file=/etc/skerry/auth/auth.yaml
{{- end }}
{{- end }}

{{/* The address and the credentials for skerry commands. Call with (list $ HOST). */}}
{{- define "skerry.clientEnv" -}}
{{- $ := index . 0 -}}
- name: SKERRY_ADDR
  value: {{ index . 1 }}:9097
{{- if $.Values.tls.secretName }}
- {name: SKERRY_TLS_CA, value: /etc/skerry/tls/ca.crt}
- {name: SKERRY_TLS_CERT, value: /etc/skerry/tls/tls.crt}
- {name: SKERRY_TLS_KEY, value: /etc/skerry/tls/tls.key}
{{- end }}
{{- end }}

{{- define "skerry.secretMounts" -}}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /etc/skerry/tls, readOnly: true}
{{- end }}
{{- if .Values.auth.secretName }}
- {name: auth, mountPath: /etc/skerry/auth, readOnly: true}
{{- end }}
{{- end }}

{{/* The files are group-readable, so that the pod can read them through fsGroup. */}}
{{- define "skerry.secretVolumes" -}}
{{- if .Values.tls.secretName }}
- name: tls
  secret: {secretName: {{ quote .Values.tls.secretName }}, defaultMode: 0440}
{{- end }}
{{- if .Values.auth.secretName }}
- name: auth
  secret: {secretName: {{ quote .Values.auth.secretName }}, defaultMode: 0440}
{{- end }}
{{- end }}

{{- define "skerry.configEnv" -}}
{{- with .Values.configSecret }}
envFrom:
- secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{- define "skerry.probes" -}}
{{- $scheme := empty .Values.tls.secretName | ternary "HTTP" "HTTPS" -}}
startupProbe:
  httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: {{ int .Values.startupSeconds }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
livenessProbe:
  httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
  timeoutSeconds: 5
  # A hung process is killed after the normal grace period, without the long wait for a quorum.
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
readinessProbe:
  httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 5
{{- end }}
