{{- /*
An ordinary Job, not a hook: with "helm install --wait" hooks run only after all pods are ready, and none is before
the cluster is founded. An upgrade leaves it out, so that it never founds a new cluster when all volumes are lost.
Over volumes that were kept "skerry init" finds the cluster there and changes nothing.
*/}}
{{- if and .Values.init.enabled .Release.IsInstall }}
{{- $domain := include "skerry.domain" . }}
{{- $nodes := list }}
{{- /* Founders are one or three. The others join. */}}
{{- range until (lt (int .Values.replicas) 3 | ternary 1 3) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:9097" (include "skerry.name" $) . $domain) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "skerry.name" . }}-init
  labels: {{- include "skerry.labels" (list . "job") | nindent 4 }}
spec:
  backoffLimit: 20
  template:
    metadata:
      labels: {{- include "skerry.selector" (list . "job") | nindent 8 }}
    spec:
      {{- include "skerry.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
      - name: init
        {{- include "skerry.container" . | nindent 8 }}
        args:
        - init
        - -nodes={{ join "," $nodes }}
        - -groups={{ .Values.init.groups }}
        - -streams.groups={{ .Values.init.streamsGroups }}
        - -timeout=2m
        env: {{- include "skerry.clientEnv" (list . (printf "%s-0.%s" (include "skerry.name" .) $domain)) | nindent 8 }}
        resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 128Mi}}
        volumeMounts: {{- include "skerry.secretMounts" . | nindent 8 }}
      volumes: {{- include "skerry.secretVolumes" . | nindent 6 }}
{{- end }}
