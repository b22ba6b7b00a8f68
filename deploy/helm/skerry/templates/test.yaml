{{- $pod := include "skerry.jobPod" (list . "test" (list "doctor")) | fromYaml }}
{{- $_ := merge $pod.spec (include "skerry.noToken" . | fromYaml) -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "skerry.name" . }}-test-{{ include "skerry.suffix" . }}
  labels: {{ toJson $pod.metadata.labels }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    {{- with $pod.metadata.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- toYaml $pod.spec | nindent 2 }}
