apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "skerry.name" . }}
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "skerry.name" . }}-internal
  # One node of three is never ready alone. Started one after the other, the pods would wait for ever after a power loss.
  podManagementPolicy: Parallel
  # Clients find their way back before the next node restarts.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "skerry.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "skerry.selector" (list . "node") | nindent 8 }}
        {{- if not .Values.routers.enabled }}
        skerry/serves-clients: "true"
        {{- end }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ toJson .Values.config | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "skerry.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "skerry.selector" (list . "node") | nindent 12 }}
      affinity:
        podAntiAffinity:
          {{- if .Values.oneNodePerHost }}
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "skerry.selector" (list . "node") | nindent 16 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "skerry.selector" (list . "node") | nindent 18 }}
          {{- end }}
      containers:
      - name: metastore # as Pyroscope's dashboards expect
        {{- include "skerry.container" . | nindent 8 }}
        args:
        - node
        - -data-dir=/data/skerry
        - -node.address=:9097
        - -node.advertise-address=$(POD_NAME).{{ include "skerry.domain" . }}:9097
        - -raft.address=:9099
        - -raft.advertise-address=$(POD_NAME).{{ include "skerry.domain" . }}:9099
        - -grpc.address={{ if not .Values.routers.enabled }}:9095{{ end }}
        - -zone=$(ZONE)
        # A pod whose volume is of a removed node joins as a new one. Not at once: while an upgrade still removes other
        # nodes, the pods of those that are gone are started again and again.
        - -rejoin-after=12h
        - -runtime-config.file=/etc/skerry/overrides/overrides.yaml
        {{- include "skerry.serverArgs" . | nindent 8 }}
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        # Kubernetes copies this label from the machine to the pod from release 1.35 on. Without it the zone is empty.
        - name: ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- include "skerry.clientEnv" (list . (printf "$(POD_NAME).%s" (include "skerry.domain" .))) | nindent 8 }}
        {{- include "skerry.configEnv" . | nindent 8 }}
        ports:
        {{- if not .Values.routers.enabled }}
        - {name: grpc, containerPort: 9095}
        {{- end }}
        - {name: http, containerPort: 9096}
        - {name: node, containerPort: 9097}
        - {name: raft, containerPort: 9099}
        {{- include "skerry.probes" . | nindent 8 }}
        resources: {{- toYaml .Values.resources | nindent 10 }}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/skerry/config, readOnly: true}
        - {name: overrides, mountPath: /etc/skerry/overrides, readOnly: true}
        {{- include "skerry.secretMounts" . | nindent 8 }}
      volumes:
      - name: config
        configMap: {name: {{ include "skerry.name" . }}}
      - name: overrides
        configMap: {name: {{ include "skerry.name" . }}-overrides}
      {{- include "skerry.secretVolumes" . | nindent 6 }}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.persistence.storageClassName }}
      storageClassName: {{ . }}
      {{- end }}
      resources:
        requests:
          storage: {{ .Values.persistence.size }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "skerry.name" . }}
  labels: {{- include "skerry.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that never becomes ready does not keep its machine from being emptied.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "skerry.selector" (list . "node") | nindent 6 }}
