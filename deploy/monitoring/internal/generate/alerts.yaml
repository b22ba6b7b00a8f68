# Each alert has a section in docs/runbooks.md, and a case in cases_test.go.
#
# The generator adds the selector for Skerry's job to each metric, and replaces $scope with the labels that identify a cluster.
# It replaces $codes with a matcher for the findings that internal/findingcode assigns to the alert.
# Ranges are 5m or longer, so that one scrape a minute is enough. "unless" suppresses an alert while another alert covers its cause.

# Writes or queries are failing, or soon will.
critical:
- alert: SkerryDown
  # Only nodes count, not routers. If a cluster disappears from service discovery, this fires for an hour, or indefinitely if no cluster is left.
  # A mirror is no cluster, even if it has a job of its own.
  expr: |
    (
      group by ($scope) (last_over_time(up[1h]) unless on ($scope, instance) last_over_time(skerry_mirror_lag_seconds[1d]))
      unless on ($scope) skerry_node_map_version
    )
    or absent_over_time(up[1h])
  for: 5m
  summary: Prometheus cannot scrape any node of the cluster.

- alert: SkerryGroupUnavailable
  # Prefer the report of the directory's leader. If there is none, use the groups' own leader metrics.
  expr: |
    max by ($scope, group) (skerry_cluster_group_led) == 0
    or
    (max by ($scope, group) (skerry_group_leader) == 0 unless on ($scope) skerry_node_reporting == 1)
  for: 2m
  summary: Group {{ $labels.group }} has no leader.

- alert: SkerryCallsFailing
  # Every failed add counts, because it leaves a block out of the index. Other calls do not count if they are invalid, canceled or over a limit.
  # GetTenant counts also over a limit, because query-frontends hide its failure and read the wrong storage.
  # Denied calls never reach the router. They count only if no other call of the same kind gets through.
  expr: |
    (
      (
        sum by ($scope, call) (
          rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[5m])
          or
          rate(skerry_server_calls_total{call=~"Query.*|Get.*", code=~"Unavailable|DeadlineExceeded|Internal|Unknown"}[5m])
          or
          rate(skerry_server_calls_total{call="GetTenant", code="Overloaded"}[5m])
        ) > 0.05
      ) / sum by ($scope, call) (rate(skerry_server_calls_total[5m])) > 0.05
      or
      sgn(sum by ($scope, call) (rate(skerry_server_denied_calls_total{call=~"AddBlock|Query.*"}[5m])) > 0.05)
        unless sum by ($scope, call) (rate(skerry_server_calls_total[5m])) > 0
    )
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
  for: 7m
  summary: '{{ $value | humanizePercentage }} of {{ $labels.call }} calls are failing.'

- alert: SkerryNoBlocksArrive
  # A cluster that received less than one block a minute is considered unused.
  expr: |
    sum by ($scope) (increase(skerry_server_calls_total{call="AddBlock"}[6h])) > 360
    and on ($scope) skerry_node_map_version
    unless sum by ($scope) (rate(skerry_server_calls_total{call="AddBlock"}[5m])) > 0
  for: 10m
  summary: Segment-writers have stopped adding blocks.

- alert: SkerryDeadLettersWaiting
  expr: max by ($scope) (skerry_dlq_oldest_entry_age_seconds) > 300
  for: 10m
  summary: Dead letters have been waiting in the bucket for {{ $value | humanizeDuration }}. Queries do not find these blocks.

- alert: SkerryDiskFull
  expr: skerry_disk_level > 0
  for: 2m
  summary: The disk of {{ $process }} is almost full, so the node refuses new blocks.

- alert: SkerryCertificateExpired
  expr: (skerry_tls_certificate_expiry_seconds > 0) < time() or (skerry_tls_ca_expiry_seconds > 0) < time()
  for: 1m
  summary: A TLS certificate of {{ $process }} has expired, so new connections fail.

- alert: SkerryClientRefused
  expr: max by ($scope, subject) (skerry_tls_client_certificate_problems{problem="refused"})
  for: 2m
  summary: 'The certificate of the client {{ $labels.subject }} is refused, so all its calls fail.'

- alert: SkerryReplicasDiffer
  expr: max by ($scope) (skerry_cluster_findings{$codes, severity="critical"})
  for: 2m
  summary: Replicas of a group hold different data, and the cluster cannot repair this automatically.

- alert: SkerryReplicaStopped
  expr: max by ($scope, group, entry, block) (skerry_group_replica_stopped)
  for: 2m
  summary: >-
    A replica of group {{ $labels.group }} has stopped
    {{ if $labels.entry }}at entry {{ $labels.entry }}{{ else }}on corrupt data{{ end }}{{ if $labels.block }}, which adds block {{ $labels.block }}{{ end }}.

# These alerts need attention within a working day.
warning:
- alert: SkerryProcessDown
  expr: up == 0 and on ($scope) skerry_node_map_version
  for: 5m
  summary: Prometheus cannot scrape {{ $process }}.

- alert: SkerryNodeSilent
  expr: |
    max by ($scope, node_id, address) (skerry_cluster_node_alive) == 0
    unless on ($scope, node_id) (last_over_time(skerry_node_info[1d]) and on ($scope, instance) up == 0)
  for: 5m
  summary: The cluster receives no heartbeats from node {{ $labels.node_id }} at {{ $labels.address }}.

- alert: SkerryHealthUnknown
  expr: max by ($scope) (skerry_node_reporting) == 1 unless on ($scope) (skerry_cluster_node_alive or up == 0)
  for: 30m
  summary: Prometheus has no metrics from the directory group's leader, so several alerts cannot fire.

- alert: SkerryProcessNotReady
  expr: |
    skerry_ready == 0
    unless on ($scope, instance) ALERTS{alertname="SkerryRouterCutOff"}
    unless on ($scope, instance) skerry_disk_level > 0
    unless on ($scope, instance) (skerry_node_info and on ($scope, node_id) skerry_cluster_node_alive == 0)
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
  for: 15m
  summary: '{{ $process }} is running, but is not ready.'

- alert: SkerryProcessRestarting
  expr: resets(skerry_uptime_seconds[30m]) > 3
  for: 1m
  summary: '{{ $process }} restarted {{ $value }} times in 30 minutes.'

- alert: SkerryRouterCutOff
  expr: |
    (
      skerry_router_suspect_nodes > 0
      or skerry_router_map_version < on ($scope) group_left max by ($scope) (skerry_node_map_version offset 2m)
      or skerry_node_map_version < on ($scope) group_left max by ($scope) (skerry_node_map_version offset 2m)
    )
    and on ($scope, instance) skerry_ready == 1
    and on ($scope) min by ($scope) (skerry_cluster_node_alive) == 1
  for: 10m
  summary: '{{ $process }} cannot reach some nodes, although they are alive.'

- alert: SkerryReplicasAtRisk
  expr: |
    max by ($scope, code) (
      skerry_cluster_findings{severity!="info", $codes}
      or
      (
        skerry_cluster_findings{code=~"under-replicated|members-unknown|zone-spread|zone-majority"}
        unless on ($scope) skerry_cluster_node_alive == 0
      )
    )
  for: 15m
  summary: 'Some groups have reduced fault tolerance: {{ $labels.code }}.'

- alert: SkerryLeadersFlapping
  # A rolling restart changes a group's leader at most twice per replica.
  expr: max by ($scope) (sum by ($scope, group) (increase(skerry_group_leaderships_total[15m]))) > 15
  for: 5m
  summary: A group changed its leader {{ $value | printf "%.0f" }} times in 15 minutes.

- alert: SkerryAddsSlow
  expr: |
    histogram_quantile(0.99, sum by ($scope, le) (rate(skerry_server_call_duration_seconds_bucket{call="AddBlock"}[5m]))) > 1
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable|SkerryCallsFailing", alertstate="firing", call=~"AddBlock|"}
  for: 15m
  summary: The p99 latency of AddBlock is {{ $value | humanizeDuration }}. Segment-writers time out after 2 s.

- alert: SkerryRefusingCalls
  expr: |
    label_replace(sum by ($scope) (rate(skerry_server_refused_requests_total[5m])) > 0, "limit", "requests", "", "")
    or label_replace(sum by ($scope) (rate(skerry_requests_refused_total{reason="memory"}[5m])) > 0, "limit", "memory", "", "")
    or label_replace(sum by ($scope) (rate(skerry_group_refused_commands_total[5m])) > 0, "limit", "commands", "", "")
    or label_replace(sum by ($scope) (rate(skerry_node_refused_reads_total{limit=~"queue|bytes"}[5m])) > 0, "limit", "reads", "", "")
    or label_replace(sum by ($scope) (rate(skerry_answers_refused_total[5m])) > 0, "limit", "answers", "", "")
    or label_replace(sum by ($scope) (rate(skerry_connections_turned_away_total[5m])) > 0, "limit", "connections", "", "")
    or label_replace(sum by ($scope) (rate(skerry_access_denied_total[5m])) > 0, "limit", "access", "", "")
  for: 15m
  summary: Calls are being refused repeatedly because of the limit on {{ $labels.limit }}.

- alert: SkerryDiskFillingUp
  expr: |
    predict_linear(skerry_disk_free_bytes[6h], 4 * 86400) < 0
    and skerry_disk_free_bytes / skerry_disk_total_bytes < 0.4
    unless skerry_disk_level > 0
  for: 1h
  summary: The disk of {{ $process }} will be full within four days.

- alert: SkerryDiskSlow
  expr: |
    max without (directory) (avg_over_time(skerry_disk_state[5m])) > 0.5
    or avg_over_time(skerry_kv_stalled[5m]) > 0.5
    or rate(skerry_kv_background_failures_total[15m]) > 0
  for: 10m
  summary: Disk writes on {{ $process }} are slow or failing.

- alert: SkerryNodeSlow
  expr: max by ($scope, code) (skerry_cluster_findings{$codes})
  for: 15m
  summary: 'A node is short of CPU time, or loses packets: {{ $labels.code }}.'

- alert: SkerryMemoryHigh
  # Use resident memory, because the container's memory usage includes page cache that the kernel can reclaim.
  expr: process_resident_memory_bytes / skerry_memory_limit_bytes > 0.9
  for: 15m
  summary: '{{ $process }} uses {{ $value | humanizePercentage }} of its memory limit.'

- alert: SkerryIndexCacheTooSmall
  # A restart, or a backlog of many days, also loads each index shard once, but that ends within minutes.
  expr: rate(skerry_index_stream_loads_total[5m]) > 1
  for: 30m
  summary: '{{ $process }} reloads the label sets of its streams from disk {{ $value | printf "%.0f" }} times per second. Its index cache is too small.'

- alert: SkerryClockWrong
  expr: skerry_clock_trusted == 0 and skerry_node_reporting == 1
  for: 10m
  summary: The clock of {{ $process }} disagrees with the majority of the nodes.

- alert: SkerryCertificateExpiring
  expr: |
    skerry_tls_renewal_due_timestamp_seconds < time()
    unless on ($scope, instance) ALERTS{alertname="SkerryCertificateExpired"}
  for: 10m
  summary: A TLS certificate of {{ $process }} expires soon, and is overdue for renewal.

- alert: SkerryClientCertificateExpiring
  expr: max by ($scope, subject) (skerry_tls_client_certificate_problems{problem="expiring"})
  for: 10m
  summary: 'The certificate of the client {{ $labels.subject }} expires soon.'

- alert: SkerryCompactionLate
  expr: max by ($scope) (skerry_compaction_overdue_seconds > 300 or skerry_compaction_paused == 1)
  for: 15m
  summary: 'Compaction is behind: no worker is taking jobs, or compaction is paused.'

- alert: SkerryCompactionFailing
  # Without workers, deletions stall too, and SkerryCompactionLate names that cause.
  expr: |
    max by ($scope, code) (
      skerry_cluster_findings{$codes}
      or (skerry_cluster_findings{code="deletion-stalled"} unless on ($scope) skerry_compaction_overdue_seconds > 300)
    )
  for: 5m
  summary: 'Compaction-workers do not finish their jobs ({{ $labels.code }}).'

- alert: SkerryBlockBroken
  # In the wrong bucket healthy objects look lost, and SkerrySettingWrong names that cause.
  expr: |
    max by ($scope, object, problem) (skerry_broken_block)
    unless on ($scope) skerry_cluster_findings{code="bucket-differs"}
  for: 5m
  summary: 'The object {{ $labels.object }} seems lost or corrupt ({{ $labels.problem }}). Check the storage settings and mounts before you remove its block.'

- alert: SkerryProfilesMissing
  expr: max by ($scope, code) (skerry_cluster_findings{$codes})
  for: 5m
  summary: 'Segments do not reach the index, or another metastore uses the bucket: {{ $labels.code }}.'

- alert: SkerryObjectsNotDeleted
  expr: max by ($scope) (skerry_cluster_findings{$codes})
  for: 15m
  summary: Compaction-workers report objects as deleted, but the bucket still has them. Check their permission to delete.

- alert: SkerryTransfersLate
  expr: |
    max by ($scope, group) (skerry_transfers_oldest_seconds) > 300
    unless on ($scope) ALERTS{alertname="SkerryGroupUnavailable", alertstate="firing"}
  for: 10m
  summary: Compacted blocks of group {{ $labels.group }} have not reached their tenants' groups for {{ $value | humanizeDuration }}.

- alert: SkerryRetentionStopped
  expr: |
    max by ($scope) (
      skerry_cluster_findings{$codes}
      or increase(skerry_retention_sweeps_total{outcome="failed"}[1h]) > 2 and on ($scope, instance) skerry_clock_trusted == 1
    )
  for: 15m
  summary: Retention is not deleting expired data as configured.

- alert: SkerryBucketFailing
  expr: |
    max by ($scope) (
      rate(skerry_objects_operation_failures_total[5m]) / rate(skerry_objects_operations_total[5m]) > 0.2
      or skerry_cluster_findings{$codes}
    )
  for: 15m
  summary: Requests to the object store are failing.

- alert: SkerryDeadLettersRejected
  expr: max by ($scope) (skerry_dlq_rejected_entries) > 0
  for: 5m
  summary: '{{ $value }} dead letters were rejected, and can never be added to the index.'

- alert: SkerryDeadLettersLeft
  expr: max by ($scope) (skerry_dlq_left_entry_age_seconds) > 300
  for: 10m
  summary: Dead letters are being left for another metastore, which is not recovering them.

- alert: SkerryBucketNotOwned
  expr: max by ($scope, reason) (skerry_bucket_held) == 1
  for: 15m
  summary: 'Deletions and dead letter recovery are blocked by the bucket''s owner record: {{ $labels.reason }}.'

- alert: SkerrySettingWrong
  expr: |
    max by ($scope, setting) (skerry_setting_missing) == 1
    or label_replace(max by ($scope) (skerry_cluster_findings{code="bucket-differs"}), "setting", "storage.prefix", "", "")
    or label_replace(sum by ($scope) (rate(skerry_tls_reloads_total{result="failure"}[5m])) > 0, "setting", "tls.cert-file", "", "")
      unless on ($scope) ALERTS{alertname="SkerryCertificateExpired"}
    or label_replace(sum by ($scope) (rate(skerry_access_reloads_total{result="failure"}[5m])) > 0, "setting", "auth.file", "", "")
    or label_replace(sum by ($scope) (rate(skerry_audit_failures_total[1h])) > 0, "setting", "audit.file", "", "")
    or label_replace(sum by ($scope) (increase(pyroscope_request_duration_seconds_count{route=~".*/ReadIndex"}[10m])) >= 5, "setting", "target", "", "")
  for: 15m
  summary: The setting {{ $labels.setting }} is missing or wrong, or its file cannot be used.

- alert: SkerryBackupOld
  expr: max by ($scope, code) (skerry_cluster_findings{$codes})
  for: 30m
  summary: 'Scheduled backups are not succeeding: {{ $labels.code }}.'

- alert: SkerryRestoreUnfinished
  expr: max by ($scope, code) (skerry_cluster_findings{$codes})
  for: 30m
  summary: 'A restore is unfinished and needs operator action: {{ $labels.code }}.'

- alert: SkerryReplicaDiffered
  expr: max by ($scope) (skerry_cluster_findings{$codes, severity="warning"})
  for: 5m
  summary: A replica's data differed from the majority of its group.

- alert: SkerryIngestionNearLimit
  expr: max by ($scope) (skerry_cluster_findings{$codes})
  for: 10m
  summary: The groups with streams are near the load that they can take.

- alert: SkerryChangeStuck
  expr: |
    max by ($scope, code) (
      skerry_cluster_findings{$codes}
    )
  for: 15m
  summary: 'A cluster change is stuck and needs operator action: {{ $labels.code }}.'

- alert: SkerryInternalErrors
  expr: |
    sum without (route, cause) (
      increase(skerry_server_panics_total[30m]) > 0
      or (skerry_server_panics_total unless last_over_time(skerry_server_panics_total[1h] offset 30m))
      or increase(skerry_router_panics_total[30m]) > 0
      or increase(skerry_node_api_panics_total[30m]) > 0
      or increase(promhttp_metric_handler_errors_total{cause="gathering"}[30m]) > 0
    )
  for: 1m
  summary: '{{ $process }} hit an internal error, such as a recovered panic, and kept running.'

# Nothing is broken.
info:
- alert: SkerryAdvice
  expr: |
    max by ($scope, code) (max_over_time(skerry_cluster_findings{$codes}[5m]))
    or label_replace(count by ($scope) (count by ($scope, version, revision) (skerry_build_info)) > 1, "code", "mixed-versions", "", "")
  for: 12h
  summary: 'skerry doctor has reported a recommendation for 12 hours: {{ $labels.code }}.'
