# Generated from deploy/monitoring/internal/generate/alerts.yaml by: go generate ./deploy/monitoring
groups:
  - name: skerry
    rules:
      - alert: SkerryDown
        expr: |-
          (
            group by (cluster, namespace, job) (last_over_time(up{job=~".*skerry.*"}[1h]) unless on (cluster, namespace, job, instance) last_over_time(skerry_mirror_lag_seconds{job=~".*skerry.*"}[1d]))
            unless on (cluster, namespace, job) skerry_node_map_version{job=~".*skerry.*"}
          )
          or absent_over_time(up{job=~".*skerry.*"}[1h])
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydown
          summary: Prometheus cannot scrape any node of the cluster.
      - alert: SkerryGroupUnavailable
        expr: |-
          max by (cluster, namespace, job, group) (skerry_cluster_group_led{job=~".*skerry.*"}) == 0
          or
          (max by (cluster, namespace, job, group) (skerry_group_leader{job=~".*skerry.*"}) == 0 unless on (cluster, namespace, job) skerry_node_reporting{job=~".*skerry.*"} == 1)
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrygroupunavailable
          summary: Group {{ $labels.group }} has no leader.
      - alert: SkerryCallsFailing
        expr: |-
          (
            (
              sum by (cluster, namespace, job, call) (
                rate(skerry_server_calls_total{job=~".*skerry.*", call="AddBlock", code!="OK"}[5m])
                or
                rate(skerry_server_calls_total{job=~".*skerry.*", call=~"Query.*|Get.*", code=~"Unavailable|DeadlineExceeded|Internal|Unknown"}[5m])
                or
                rate(skerry_server_calls_total{job=~".*skerry.*", call="GetTenant", code="Overloaded"}[5m])
              ) > 0.05
            ) / sum by (cluster, namespace, job, call) (rate(skerry_server_calls_total{job=~".*skerry.*"}[5m])) > 0.05
            or
            sgn(sum by (cluster, namespace, job, call) (rate(skerry_server_denied_calls_total{job=~".*skerry.*", call=~"AddBlock|Query.*"}[5m])) > 0.05)
              unless sum by (cluster, namespace, job, call) (rate(skerry_server_calls_total{job=~".*skerry.*"}[5m])) > 0
          )
          unless on (cluster, namespace, job) ALERTS{job=~".*skerry.*", alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
        for: 7m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrycallsfailing
          summary: '{{ $value | humanizePercentage }} of {{ $labels.call }} calls are failing.'
      - alert: SkerryCertificateExpired
        expr: (skerry_tls_certificate_expiry_seconds{job=~".*skerry.*"} > 0) < time() or (skerry_tls_ca_expiry_seconds{job=~".*skerry.*"} > 0) < time()
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrycertificateexpired
          summary: A TLS certificate of {{ or $labels.pod $labels.instance }} has expired, so new connections fail.
      - alert: SkerryProcessNotReady
        expr: |-
          skerry_ready{job=~".*skerry.*"} == 0
          unless on (cluster, namespace, job, instance) ALERTS{job=~".*skerry.*", alertname="SkerryRouterCutOff"}
          unless on (cluster, namespace, job, instance) skerry_disk_level{job=~".*skerry.*"} > 0
          unless on (cluster, namespace, job, instance) (skerry_node_info{job=~".*skerry.*"} and on (cluster, namespace, job, node_id) skerry_cluster_node_alive{job=~".*skerry.*"} == 0)
          unless on (cluster, namespace, job) ALERTS{job=~".*skerry.*", alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryprocessnotready
          summary: '{{ or $labels.pod $labels.instance }} is running, but is not ready.'
      - alert: SkerryRouterCutOff
        expr: |-
          (
            skerry_router_suspect_nodes{job=~".*skerry.*"} > 0
            or skerry_router_map_version{job=~".*skerry.*"} < on (cluster, namespace, job) group_left max by (cluster, namespace, job) (skerry_node_map_version{job=~".*skerry.*"} offset 2m)
            or skerry_node_map_version{job=~".*skerry.*"} < on (cluster, namespace, job) group_left max by (cluster, namespace, job) (skerry_node_map_version{job=~".*skerry.*"} offset 2m)
          )
          and on (cluster, namespace, job, instance) skerry_ready{job=~".*skerry.*"} == 1
          and on (cluster, namespace, job) min by (cluster, namespace, job) (skerry_cluster_node_alive{job=~".*skerry.*"}) == 1
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryroutercutoff
          summary: '{{ or $labels.pod $labels.instance }} cannot reach some nodes, although they are alive.'
      - alert: SkerryAddsSlow
        expr: |-
          histogram_quantile(0.99, sum by (cluster, namespace, job, le) (rate(skerry_server_call_duration_seconds_bucket{job=~".*skerry.*", call="AddBlock"}[5m]))) > 1
          unless on (cluster, namespace, job) ALERTS{job=~".*skerry.*", alertname=~"SkerryDown|SkerryGroupUnavailable|SkerryCallsFailing", alertstate="firing", call=~"AddBlock|"}
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryaddsslow
          summary: The p99 latency of AddBlock is {{ $value | humanizeDuration }}. Segment-writers time out after 2 s.
      - alert: SkerryCertificateExpiring
        expr: |-
          skerry_tls_renewal_due_timestamp_seconds{job=~".*skerry.*"} < time()
          unless on (cluster, namespace, job, instance) ALERTS{job=~".*skerry.*", alertname="SkerryCertificateExpired"}
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrycertificateexpiring
          summary: A TLS certificate of {{ or $labels.pod $labels.instance }} expires soon, and is overdue for renewal.
      - alert: SkerryTransfersLate
        expr: |-
          max by (cluster, namespace, job, group) (skerry_transfers_oldest_seconds{job=~".*skerry.*"}) > 300
          unless on (cluster, namespace, job) ALERTS{job=~".*skerry.*", alertname="SkerryGroupUnavailable", alertstate="firing"}
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrytransferslate
          summary: Compacted blocks of group {{ $labels.group }} have not reached their tenants' groups for {{ $value | humanizeDuration }}.
      - alert: SkerrySettingWrong
        expr: |-
          max by (cluster, namespace, job, setting) (skerry_setting_missing{job=~".*skerry.*"}) == 1
          or label_replace(max by (cluster, namespace, job) (skerry_cluster_findings{job=~".*skerry.*", code="bucket-differs"}), "setting", "storage.prefix", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_tls_reloads_total{job=~".*skerry.*", result="failure"}[5m])) > 0, "setting", "tls.cert-file", "", "")
            unless on (cluster, namespace, job) ALERTS{job=~".*skerry.*", alertname="SkerryCertificateExpired"}
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_access_reloads_total{job=~".*skerry.*", result="failure"}[5m])) > 0, "setting", "auth.file", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_audit_failures_total{job=~".*skerry.*"}[1h])) > 0, "setting", "audit.file", "", "")
          or label_replace(sum by (cluster, namespace, job) (increase(pyroscope_request_duration_seconds_count{job=~".*skerry.*", route=~".*/ReadIndex"}[10m])) >= 5, "setting", "target", "", "")
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrysettingwrong
          summary: The setting {{ $labels.setting }} is missing or wrong, or its file cannot be used.
  - name: skerry-2
    rules:
      - alert: SkerryNoBlocksArrive
        expr: |-
          sum by (cluster, namespace, job) (increase(skerry_server_calls_total{job=~".*skerry.*", call="AddBlock"}[6h])) > 360
          and on (cluster, namespace, job) skerry_node_map_version{job=~".*skerry.*"}
          unless sum by (cluster, namespace, job) (rate(skerry_server_calls_total{job=~".*skerry.*", call="AddBlock"}[5m])) > 0
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrynoblocksarrive
          summary: Segment-writers have stopped adding blocks.
      - alert: SkerryDeadLettersWaiting
        expr: max by (cluster, namespace, job) (skerry_dlq_oldest_entry_age_seconds{job=~".*skerry.*"}) > 300
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydeadletterswaiting
          summary: Dead letters have been waiting in the bucket for {{ $value | humanizeDuration }}. Queries do not find these blocks.
      - alert: SkerryDiskFull
        expr: skerry_disk_level{job=~".*skerry.*"} > 0
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydiskfull
          summary: The disk of {{ or $labels.pod $labels.instance }} is almost full, so the node refuses new blocks.
      - alert: SkerryClientRefused
        expr: max by (cluster, namespace, job, subject) (skerry_tls_client_certificate_problems{job=~".*skerry.*", problem="refused"})
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryclientrefused
          summary: The certificate of the client {{ $labels.subject }} is refused, so all its calls fail.
      - alert: SkerryReplicasDiffer
        expr: max by (cluster, namespace, job) (skerry_cluster_findings{job=~".*skerry.*", code=~"replicas-differ", severity="critical"})
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryreplicasdiffer
          summary: Replicas of a group hold different data, and the cluster cannot repair this automatically.
      - alert: SkerryReplicaStopped
        expr: max by (cluster, namespace, job, group, entry, block) (skerry_group_replica_stopped{job=~".*skerry.*"})
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryreplicastopped
          summary: A replica of group {{ $labels.group }} has stopped {{ if $labels.entry }}at entry {{ $labels.entry }}{{ else }}on corrupt data{{ end }}{{ if $labels.block }}, which adds block {{ $labels.block }}{{ end }}.
      - alert: SkerryProcessDown
        expr: up{job=~".*skerry.*"} == 0 and on (cluster, namespace, job) skerry_node_map_version{job=~".*skerry.*"}
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryprocessdown
          summary: Prometheus cannot scrape {{ or $labels.pod $labels.instance }}.
      - alert: SkerryNodeSilent
        expr: |-
          max by (cluster, namespace, job, node_id, address) (skerry_cluster_node_alive{job=~".*skerry.*"}) == 0
          unless on (cluster, namespace, job, node_id) (last_over_time(skerry_node_info{job=~".*skerry.*"}[1d]) and on (cluster, namespace, job, instance) up{job=~".*skerry.*"} == 0)
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrynodesilent
          summary: The cluster receives no heartbeats from node {{ $labels.node_id }} at {{ $labels.address }}.
      - alert: SkerryHealthUnknown
        expr: max by (cluster, namespace, job) (skerry_node_reporting{job=~".*skerry.*"}) == 1 unless on (cluster, namespace, job) (skerry_cluster_node_alive{job=~".*skerry.*"} or up{job=~".*skerry.*"} == 0)
        for: 30m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryhealthunknown
          summary: Prometheus has no metrics from the directory group's leader, so several alerts cannot fire.
      - alert: SkerryProcessRestarting
        expr: resets(skerry_uptime_seconds{job=~".*skerry.*"}[30m]) > 3
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryprocessrestarting
          summary: '{{ or $labels.pod $labels.instance }} restarted {{ $value }} times in 30 minutes.'
      - alert: SkerryReplicasAtRisk
        expr: |-
          max by (cluster, namespace, job, code) (
            skerry_cluster_findings{job=~".*skerry.*", severity!="info", code=~"single-replica|replica-unread|replica-failed|replica-damaged|replica-lagging|raft-unreachable|disk-damaged"}
            or
            (
              skerry_cluster_findings{job=~".*skerry.*", code=~"under-replicated|members-unknown|zone-spread|zone-majority"}
              unless on (cluster, namespace, job) skerry_cluster_node_alive{job=~".*skerry.*"} == 0
            )
          )
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryreplicasatrisk
          summary: 'Some groups have reduced fault tolerance: {{ $labels.code }}.'
      - alert: SkerryLeadersFlapping
        expr: max by (cluster, namespace, job) (sum by (cluster, namespace, job, group) (increase(skerry_group_leaderships_total{job=~".*skerry.*"}[15m]))) > 15
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryleadersflapping
          summary: A group changed its leader {{ $value | printf "%.0f" }} times in 15 minutes.
      - alert: SkerryRefusingCalls
        expr: |-
          label_replace(sum by (cluster, namespace, job) (rate(skerry_server_refused_requests_total{job=~".*skerry.*"}[5m])) > 0, "limit", "requests", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_requests_refused_total{job=~".*skerry.*", reason="memory"}[5m])) > 0, "limit", "memory", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_group_refused_commands_total{job=~".*skerry.*"}[5m])) > 0, "limit", "commands", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_node_refused_reads_total{job=~".*skerry.*", limit=~"queue|bytes"}[5m])) > 0, "limit", "reads", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_answers_refused_total{job=~".*skerry.*"}[5m])) > 0, "limit", "answers", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_connections_turned_away_total{job=~".*skerry.*"}[5m])) > 0, "limit", "connections", "", "")
          or label_replace(sum by (cluster, namespace, job) (rate(skerry_access_denied_total{job=~".*skerry.*"}[5m])) > 0, "limit", "access", "", "")
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryrefusingcalls
          summary: Calls are being refused repeatedly because of the limit on {{ $labels.limit }}.
      - alert: SkerryDiskFillingUp
        expr: |-
          predict_linear(skerry_disk_free_bytes{job=~".*skerry.*"}[6h], 4 * 86400) < 0
          and skerry_disk_free_bytes{job=~".*skerry.*"} / skerry_disk_total_bytes{job=~".*skerry.*"} < 0.4
          unless skerry_disk_level{job=~".*skerry.*"} > 0
        for: 1h
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydiskfillingup
          summary: The disk of {{ or $labels.pod $labels.instance }} will be full within four days.
      - alert: SkerryDiskSlow
        expr: |-
          max without (directory) (avg_over_time(skerry_disk_state{job=~".*skerry.*"}[5m])) > 0.5
          or avg_over_time(skerry_kv_stalled{job=~".*skerry.*"}[5m]) > 0.5
          or rate(skerry_kv_background_failures_total{job=~".*skerry.*"}[15m]) > 0
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydiskslow
          summary: Disk writes on {{ or $labels.pod $labels.instance }} are slow or failing.
      - alert: SkerryNodeSlow
        expr: max by (cluster, namespace, job, code) (skerry_cluster_findings{job=~".*skerry.*", code=~"cpu-starved|packet-loss"})
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrynodeslow
          summary: 'A node is short of CPU time, or loses packets: {{ $labels.code }}.'
      - alert: SkerryMemoryHigh
        expr: process_resident_memory_bytes{job=~".*skerry.*"} / skerry_memory_limit_bytes{job=~".*skerry.*"} > 0.9
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrymemoryhigh
          summary: '{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit.'
      - alert: SkerryIndexCacheTooSmall
        expr: rate(skerry_index_stream_loads_total{job=~".*skerry.*"}[5m]) > 1
        for: 30m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryindexcachetoosmall
          summary: '{{ or $labels.pod $labels.instance }} reloads the label sets of its streams from disk {{ $value | printf "%.0f" }} times per second. Its index cache is too small.'
      - alert: SkerryClockWrong
        expr: skerry_clock_trusted{job=~".*skerry.*"} == 0 and skerry_node_reporting{job=~".*skerry.*"} == 1
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryclockwrong
          summary: The clock of {{ or $labels.pod $labels.instance }} disagrees with the majority of the nodes.
      - alert: SkerryClientCertificateExpiring
        expr: max by (cluster, namespace, job, subject) (skerry_tls_client_certificate_problems{job=~".*skerry.*", problem="expiring"})
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryclientcertificateexpiring
          summary: The certificate of the client {{ $labels.subject }} expires soon.
  - name: skerry-3
    rules:
      - alert: SkerryCompactionLate
        expr: max by (cluster, namespace, job) (skerry_compaction_overdue_seconds{job=~".*skerry.*"} > 300 or skerry_compaction_paused{job=~".*skerry.*"} == 1)
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrycompactionlate
          summary: 'Compaction is behind: no worker is taking jobs, or compaction is paused.'
      - alert: SkerryCompactionFailing
        expr: |-
          max by (cluster, namespace, job, code) (
            skerry_cluster_findings{job=~".*skerry.*", code=~"workers-crashing|compaction-stalled"}
            or (skerry_cluster_findings{job=~".*skerry.*", code="deletion-stalled"} unless on (cluster, namespace, job) skerry_compaction_overdue_seconds{job=~".*skerry.*"} > 300)
          )
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrycompactionfailing
          summary: Compaction-workers do not finish their jobs ({{ $labels.code }}).
      - alert: SkerryBlockBroken
        expr: |-
          max by (cluster, namespace, job, object, problem) (skerry_broken_block{job=~".*skerry.*"})
          unless on (cluster, namespace, job) skerry_cluster_findings{job=~".*skerry.*", code="bucket-differs"}
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryblockbroken
          summary: The object {{ $labels.object }} seems lost or corrupt ({{ $labels.problem }}). Check the storage settings and mounts before you remove its block.
      - alert: SkerryProfilesMissing
        expr: max by (cluster, namespace, job, code) (skerry_cluster_findings{job=~".*skerry.*", code=~"segments-not-indexed|other-placement-writer"})
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryprofilesmissing
          summary: 'Segments do not reach the index, or another metastore uses the bucket: {{ $labels.code }}.'
      - alert: SkerryObjectsNotDeleted
        expr: max by (cluster, namespace, job) (skerry_cluster_findings{job=~".*skerry.*", code=~"objects-not-deleted"})
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryobjectsnotdeleted
          summary: Compaction-workers report objects as deleted, but the bucket still has them. Check their permission to delete.
      - alert: SkerryRetentionStopped
        expr: |-
          max by (cluster, namespace, job) (
            skerry_cluster_findings{job=~".*skerry.*", code=~"overrides-unusable|overrides-wrong|limits-doubtful|retention-differs|retention-asks|retention-overdue|size-limit-exceeded"}
            or increase(skerry_retention_sweeps_total{job=~".*skerry.*", outcome="failed"}[1h]) > 2 and on (cluster, namespace, job, instance) skerry_clock_trusted{job=~".*skerry.*"} == 1
          )
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryretentionstopped
          summary: Retention is not deleting expired data as configured.
      - alert: SkerryBucketFailing
        expr: |-
          max by (cluster, namespace, job) (
            rate(skerry_objects_operation_failures_total{job=~".*skerry.*"}[5m]) / rate(skerry_objects_operations_total{job=~".*skerry.*"}[5m]) > 0.2
            or skerry_cluster_findings{job=~".*skerry.*", code=~"deletion-not-recorded|segments-unchecked|bucket-claim-fails|records-unreadable|placement-rules-old"}
          )
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrybucketfailing
          summary: Requests to the object store are failing.
      - alert: SkerryDeadLettersRejected
        expr: max by (cluster, namespace, job) (skerry_dlq_rejected_entries{job=~".*skerry.*"}) > 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydeadlettersrejected
          summary: '{{ $value }} dead letters were rejected, and can never be added to the index.'
      - alert: SkerryDeadLettersLeft
        expr: max by (cluster, namespace, job) (skerry_dlq_left_entry_age_seconds{job=~".*skerry.*"}) > 300
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrydeadlettersleft
          summary: Dead letters are being left for another metastore, which is not recovering them.
      - alert: SkerryBucketNotOwned
        expr: max by (cluster, namespace, job, reason) (skerry_bucket_held{job=~".*skerry.*"}) == 1
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrybucketnotowned
          summary: 'Deletions and dead letter recovery are blocked by the bucket''s owner record: {{ $labels.reason }}.'
      - alert: SkerryBackupOld
        expr: max by (cluster, namespace, job, code) (skerry_cluster_findings{job=~".*skerry.*", code=~"backup-failed|backup-old|backup-folder"})
        for: 30m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrybackupold
          summary: 'Scheduled backups are not succeeding: {{ $labels.code }}.'
      - alert: SkerryRestoreUnfinished
        expr: max by (cluster, namespace, job, code) (skerry_cluster_findings{job=~".*skerry.*", code=~"bucket-not-indexed|deletion-not-applied|restore-unfinished|rebuild-needed"})
        for: 30m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryrestoreunfinished
          summary: 'A restore is unfinished and needs operator action: {{ $labels.code }}.'
      - alert: SkerryReplicaDiffered
        expr: max by (cluster, namespace, job) (skerry_cluster_findings{job=~".*skerry.*", code=~"replicas-differ|replica-replaced", severity="warning"})
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryreplicadiffered
          summary: A replica's data differed from the majority of its group.
      - alert: SkerryIngestionNearLimit
        expr: max by (cluster, namespace, job) (skerry_cluster_findings{job=~".*skerry.*", code=~"groups-too-few|nodes-busy"})
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryingestionnearlimit
          summary: The groups with streams are near the load that they can take.
      - alert: SkerryChangeStuck
        expr: |-
          max by (cluster, namespace, job, code) (
            skerry_cluster_findings{job=~".*skerry.*", code=~"operation-stuck|rebalance-stuck|drain-forgotten|node-leaving"}
          )
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerrychangestuck
          summary: 'A cluster change is stuck and needs operator action: {{ $labels.code }}.'
      - alert: SkerryInternalErrors
        expr: |-
          sum without (route, cause) (
            increase(skerry_server_panics_total{job=~".*skerry.*"}[30m]) > 0
            or (skerry_server_panics_total{job=~".*skerry.*"} unless last_over_time(skerry_server_panics_total{job=~".*skerry.*"}[1h] offset 30m))
            or increase(skerry_router_panics_total{job=~".*skerry.*"}[30m]) > 0
            or increase(skerry_node_api_panics_total{job=~".*skerry.*"}[30m]) > 0
            or increase(promhttp_metric_handler_errors_total{job=~".*skerry.*", cause="gathering"}[30m]) > 0
          )
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryinternalerrors
          summary: '{{ or $labels.pod $labels.instance }} hit an internal error, such as a recovered panic, and kept running.'
      - alert: SkerryAdvice
        expr: |-
          max by (cluster, namespace, job, code) (max_over_time(skerry_cluster_findings{job=~".*skerry.*", code=~"never-begins|few-nodes|even-voters|operation-paused|rebalance-paused|groups-uneven|groups-mismatch-nodes|leaders-uneven|ports-open|mixed-versions|format-pending|reads-heavy|placement-limited"}[5m]))
          or label_replace(count by (cluster, namespace, job) (count by (cluster, namespace, job, version, revision) (skerry_build_info{job=~".*skerry.*"})) > 1, "code", "mixed-versions", "", "")
        for: 12h
        keep_firing_for: 2m
        labels:
          severity: info
        annotations:
          runbook_url: https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md#skerryadvice
          summary: 'skerry doctor has reported a recommendation for 12 hours: {{ $labels.code }}.'
