{{/* The arguments of a node. */}}
{{- define "skerry.nodeArgs" -}}
- node
- -data-dir=/data/skerry
- -node.address=:9097
- -node.advertise-address=$(POD_NAME).{{ include "skerry.domain" . }}:9097
- -raft.address=:9099
- -raft.advertise-address=$(POD_NAME).{{ include "skerry.domain" . }}:9099
- -grpc.address={{ if not .Values.routers.enabled }}:9095{{ end }}
- -zone=$(ZONE)
# Without this, other nodes would wait up to 30 s for DNS to return a new pod's address.
- -node.advertise-ip=$(POD_IP)
# A removed node's volume joins as a new node, but only in a new pod. A container restart in the old pod does not rejoin.
- -rejoin-unless=/run/skerry/served
- -shutdown.delay={{ .Values.routers.enabled | ternary 0 (int .Values.shutdown.delaySeconds) }}s
# This is needed because a rolling update ignores the disruption budget, and does not notice that a lower-numbered pod is down.
- -shutdown.wait-for-quorum={{ int .Values.shutdown.quorumWaitSeconds }}s
- -runtime-config.file=/etc/skerry/overrides/overrides.yaml
{{- include "skerry.serverArgs" . | nindent 0 }}
{{- include "skerry.items" .Values.extraArgs }}
{{- end }}

{{/* The arguments of a router. */}}
{{- define "skerry.routerArgs" -}}
- router
- -grpc.address=:9095
- -zone=$(ZONE)
- -shutdown.delay={{ int .Values.shutdown.delaySeconds }}s
{{- include "skerry.serverArgs" . | nindent 0 }}
{{- include "skerry.items" .Values.routers.extraArgs }}
{{- end }}

{{/* The variables that those arguments use. */}}
{{- define "skerry.podEnv" -}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
# Kubernetes 1.35 and later copy this label from the machine to the pod. Without the label, the zone is empty.
- name: ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}

{{/* The cluster-wide settings, as a JSON list of NAME=VALUE. */}}
{{- define "skerry.settings" -}}
{{- $args := list }}
{{- /* Helm reads on and off as booleans, and numbers as floats, which only toJson prints without an exponent. */}}
{{- range $key, $value := .Values.settings }}
{{- if kindIs "bool" $value }}
{{- $value = ternary "on" "off" $value }}
{{- else if not (kindIs "string" $value) }}
{{- $value = toJson $value }}
{{- end }}
{{- /* Kubernetes expands $(NAME) in arguments, unless the dollar sign is doubled. */}}
{{- $args = append $args (print $key "=" $value | replace "$" "$$") }}
{{- end -}}
{{ toJson $args }}
{{- end }}

{{/* The content of a file, as a quoted string. A value that is a string already stays as it was written. */}}
{{- define "skerry.file" -}}
{{ kindIs "string" . | ternary . (toYaml (. | default dict)) | trimSuffix "\n" | printf "%s\n" | toJson }}
{{- end }}

{{/* The name of the config map with a config. Call with (list $ CONFIG). */}}
{{- define "skerry.configName" -}}
{{ include "skerry.name" (first .) }}-config-{{ include "skerry.file" (last .) | sha256sum | trunc 8 }}
{{- end }}

{{/* The overrides file, as a quoted string. */}}
{{- define "skerry.overrides" -}}
{{- $overrides := .Values.overrides | default dict }}
{{- if kindIs "string" $overrides }}
{{- include "skerry.file" $overrides }}
{{- else }}
{{- range $tenant, $_ := $overrides }}
{{- if regexMatch `^(-?[0-9.]+e\+[0-9]+|\.inf)$` $tenant }}
{{- fail (printf "overrides: Helm has read a tenant's name as the number %s: put the name in quotes" $tenant) }}
{{- end }}
{{- end }}
{{- include "skerry.file" (dict "overrides" $overrides) }}
{{- end }}
{{- end }}
