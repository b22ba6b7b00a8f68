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
{{- include "skerry.noHiddenPort" (list . .Values.extraArgs) }}
{{- include "skerry.items" .Values.extraArgs }}
{{- /* Only the last flag counts, so it must also name the file of the value overrides. */}}
{{- $own := "/etc/skerry/overrides/overrides.yaml" }}
{{- with and .Values.overrides (include "skerry.flag" (list .Values.extraArgs "runtime-config.file")) }}
{{- $files := trimPrefix "=" . | splitList "," | compact }}
{{- if not (has $own $files) }}
- {{ prepend $files $own | join "," | print "-runtime-config.file=" | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* The arguments of a router. */}}
{{- define "skerry.routerArgs" -}}
- router
- -grpc.address=:9095
- -zone=$(ZONE)
- -shutdown.delay={{ int .Values.shutdown.delaySeconds }}s
{{- include "skerry.serverArgs" . | nindent 0 }}
{{- include "skerry.noHiddenPort" (list . .Values.routers.extraArgs) }}
{{- include "skerry.items" .Values.routers.extraArgs }}
{{- end }}

{{/* The network policy would take an admin port that only the user's own config file names for a sidecar's, and open it.
So a flag overrides the file, and the check refuses such a file. Call with (list $ ARGS). */}}
{{- define "skerry.noHiddenPort" -}}
{{- $file := include "skerry.flag" (list (last .) "config.file") }}
{{- if and ((first .).Values.networkPolicy).enabled $file (not (include "skerry.flag" (list (last .) "admin.address"))) }}
- -admin.address=
{{- end }}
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

{{/* The value of the last flag of a name in a list of arguments, after an equals sign, or nothing. Call with (list ARGS NAME). */}}
{{- define "skerry.flag" -}}
{{- $name := last . }}
{{- $found := "" }}
{{- $follows := false }}
{{- range $arg := first . }}
{{- $bare := regexReplaceAll "^--?" (toString $arg) "-" }}
{{- if $follows }}
{{- $found = print "=" $arg }}
{{- else if hasPrefix (printf "-%s=" $name) $bare }}
{{- $found = trimPrefix (print "-" $name) $bare }}
{{- end }}
{{- $follows = eq $bare (print "-" $name) }}
{{- end }}
{{- $found }}
{{- end }}

{{/* Copies a config into a flat dict whose keys are the names of flags. Call with (list CONFIG PREFIX DICT). */}}
{{- define "skerry.flatten" -}}
{{- $prefix := index . 1 }}
{{- $flat := index . 2 }}
{{- range $key, $value := first . }}
{{- $name := print $prefix (replace "_" "-" $key) }}
{{- if kindIs "map" $value }}
{{- include "skerry.flatten" (list $value (print $name ".") $flat) }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $flat $name (toString $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Fails if one value would silently replace another, or if the nodes have no storage. Call with (list $ PATH VALUES ARGS), where
ARGS include the extraArgs.
*/}}
{{- define "skerry.checkArgs" -}}
{{- $ := index . 0 }}
{{- $path := index . 1 }}
{{- $values := index . 2 }}
{{- $args := index . 3 }}
{{- $extra := $values.extraArgs | default list }}
{{- $config := $values.config | default dict }}
{{- if kindIs "string" $config }}
{{- $config = fromYaml $config }}
{{- end }}
{{- $ownFile := "=/etc/skerry/config/skerry.yaml" }}
{{- if and $config (ne (include "skerry.flag" (list $args "config.file")) $ownFile) }}
{{- fail (printf "-config.file in %sextraArgs would replace the whole value %sconfig: keep only one of them" $path $path) }}
{{- end }}
{{- if and $.Values.auth.secretName (not (hasPrefix "=/etc/skerry/auth/" (include "skerry.flag" (list $args "auth.file")))) }}
{{- fail (printf "-auth.file in %sextraArgs would replace all roles of auth.secretName: keep only one of them" $path) }}
{{- end }}
{{- $flat := dict }}
{{- include "skerry.flatten" (list $config "" $flat) }}
{{- if get $flat "runtime-config.file" }}
{{- fail (printf "runtime-config.file in %sconfig would be ignored: put the per-tenant limits in the value overrides, or name further files with -runtime-config.file in extraArgs" $path) }}
{{- end }}
{{- range $name, $value := $flat }}
{{- $set := include "skerry.flag" (list $args $name) }}
{{- if and $value $set (ne $set (print "=" $value)) (not (include "skerry.flag" (list $extra $name))) }}
{{- fail (printf "%s in %sconfig would be ignored, because the chart sets -%s%s: remove the key, or set the flag in %sextraArgs" $name $path $name $set $path) }}
{{- end }}
{{- end }}
{{- /* The check job judges what a template cannot read: a file of the user's own, variables, and a config that is no YAML. */}}
{{- if and (eq (first $args) "node") (eq (include "skerry.flag" (list $args "config.file")) $ownFile) (not $config.Error) }}
{{- $backend := include "skerry.flag" (list $args "storage.backend") | default (get $flat "storage.backend") | trimPrefix "=" }}
{{- $dir := include "skerry.flag" (list $args "storage.filesystem.dir") | default (get $flat "storage.filesystem.dir") | trimPrefix "=" }}
{{- if and (has $backend (list "" "filesystem")) (not $dir) }}
{{- fail "no storage is chosen: copy Pyroscope's storage section to the value config.storage, or queries miss the profiles that arrive while Skerry is down; see \"Install the chart\" in docs/kubernetes.md. For a benchmark or a drill without a bucket, use --set config.storage.backend=none" }}
{{- end }}
{{- end }}
{{- end }}
