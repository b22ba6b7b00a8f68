# Each alert has a section in docs/runbooks.md, and a case in cases_test.go.
#
# Each metric gets the selector of Skerry's job, and $scope becomes the labels that tell clusters apart.
# Ranges are 5m or longer, so that one scrape a minute is enough. "unless" leaves a fault to the alert on its cause.

# Data cannot be written or found, or soon will not be.
critical:
- alert: SkerryDown
  # Routers alone serve nothing. A cluster that leaves service discovery is missed for an hour, the last one for ever.
  expr: |
    (group by ($scope) (last_over_time(up[1h])) unless on ($scope) skerry_node_map_version)
    or absent_over_time(up[1h])
  for: 5m
  summary: Prometheus reaches no node of the cluster.

- alert: SkerryGroupUnavailable
  # The directory's leader knows best. Without one, each group's own leader must speak up.
  expr: |
    max by ($scope, group) (skerry_cluster_group_led) == 0
    or
    (max by ($scope, group) (skerry_group_leader) == 0 unless on ($scope) skerry_node_reporting == 1)
  for: 2m
  summary: Group {{ $labels.group }} has no leader.

- alert: SkerryCallsFailing
  # Any add that fails leaves a block out. Other calls do not count if they are wrong, canceled or beyond a limit.
  # Calls without the right role never reach the router: they count if no other call of their kind gets through.
  expr: |
    (
      (
        sum by ($scope, call) (
          rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[5m])
          or
          rate(skerry_server_calls_total{call=~"Query.*|Get.*", code=~"Unavailable|DeadlineExceeded|Internal|Unknown"}[5m])
        ) > 0.05
      ) / sum by ($scope, call) (rate(skerry_server_calls_total[5m])) > 0.05
      or
      sgn(sum by ($scope, call) (rate(skerry_server_denied_calls_total{call=~"AddBlock|Query.*"}[5m])) > 0.05)
        unless sum by ($scope, call) (rate(skerry_server_calls_total[5m])) > 0
    )
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
  for: 7m
  summary: '{{ $value | humanizePercentage }} of the calls of {{ $labels.call }} fail.'

- alert: SkerryNoBlocksArrive
  # A cluster that got less than a block a minute is not in use.
  expr: |
    sum by ($scope) (increase(skerry_server_calls_total{call="AddBlock"}[6h])) > 360
    and on ($scope) skerry_node_map_version
    unless sum by ($scope) (rate(skerry_server_calls_total{call="AddBlock"}[5m])) > 0
  for: 10m
  summary: Segment-writers have stopped adding blocks.

- alert: SkerryDeadLettersWaiting
  expr: max by ($scope) (skerry_dlq_oldest_entry_age_seconds) > 300
  for: 10m
  summary: Blocks have waited in the bucket for {{ $value | humanizeDuration }}, and queries miss them.

- alert: SkerryDiskFull
  expr: skerry_disk_level > 0
  for: 2m
  summary: The disk of {{ $process }} has too little space, and the node takes no blocks.

- alert: SkerryCertificateExpired
  expr: (skerry_tls_certificate_expiry_seconds > 0) < time() or (skerry_tls_ca_expiry_seconds > 0) < time()
  for: 1m
  summary: A certificate of {{ $process }} has ended, so new connections fail.

- alert: SkerryReplicasDiffer
  expr: max by ($scope) (skerry_cluster_findings{code="replicas-differ", severity="critical"})
  for: 2m
  summary: Replicas of a group hold different data, and the cluster does not mend that by itself.

- alert: SkerryReplicaStopped
  expr: max by ($scope, group, entry, block) (skerry_group_replica_stopped)
  for: 2m
  summary: >-
    A replica of group {{ $labels.group }} has stopped
    {{ if $labels.entry }}at entry {{ $labels.entry }}{{ else }}on damaged data{{ end }}{{ if $labels.block }}, which adds block {{ $labels.block }}{{ end }}.

# Somebody should look within a working day.
warning:
- alert: SkerryProcessDown
  expr: up == 0 and on ($scope) skerry_node_map_version
  for: 5m
  summary: '{{ $process }} does not answer Prometheus.'

- alert: SkerryNodeSilent
  expr: |
    max by ($scope, node_id, address) (skerry_cluster_node_alive) == 0
    unless on ($scope, node_id) (last_over_time(skerry_node_info[1d]) and on ($scope, instance) up == 0)
  for: 5m
  summary: The cluster does not hear from node {{ $labels.node_id }} at {{ $labels.address }}.

- alert: SkerryHealthUnknown
  expr: max by ($scope) (skerry_node_reporting) == 1 unless on ($scope) (skerry_cluster_node_alive or up == 0)
  for: 30m
  summary: Prometheus has no metrics of the directory's leader, so several alerts are blind.

- alert: SkerryProcessNotReady
  expr: |
    skerry_ready == 0
    unless on ($scope, instance) skerry_disk_level > 0
    unless on ($scope, instance) (skerry_node_info and on ($scope, node_id) skerry_cluster_node_alive == 0)
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable", alertstate="firing"}
  for: 15m
  summary: '{{ $process }} runs, but is not ready.'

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
  summary: '{{ $process }} does not reach all nodes, though they live.'

- alert: SkerryReplicasAtRisk
  expr: |
    max by ($scope, code) (
      skerry_cluster_findings{severity!="info", code=~"disk-damaged|replica-damaged|replica-failed|replica-lagging|replica-unread|single-replica"}
      or
      (
        skerry_cluster_findings{code=~"under-replicated|members-unknown|zone-spread"}
        unless on ($scope) skerry_cluster_node_alive == 0
      )
    )
  for: 15m
  summary: 'Groups survive fewer failures than they should: {{ $labels.code }}.'

- alert: SkerryLeadersFlapping
  # A rolling restart moves a group's leader twice for each of its replicas, at most.
  expr: max by ($scope) (sum by ($scope, group) (increase(skerry_group_leaderships_total[15m]))) > 15
  for: 5m
  summary: A group changed its leader {{ $value | printf "%.0f" }} times in 15 minutes.

- alert: SkerryAddsSlow
  expr: |
    histogram_quantile(0.99, sum by ($scope, le) (rate(skerry_server_call_duration_seconds_bucket{call="AddBlock"}[5m]))) > 1
    unless on ($scope) ALERTS{alertname=~"SkerryDown|SkerryGroupUnavailable|SkerryCallsFailing", alertstate="firing", call=~"AddBlock|"}
  for: 15m
  summary: One add in a hundred takes {{ $value | humanizeDuration }} or more; segment-writers wait 2 s.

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
  summary: Calls are refused again and again, at the limit on {{ $labels.limit }}.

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
  summary: Writes to the disk of {{ $process }} are slow, or fail.

- alert: SkerryMemoryHigh
  # The container's own figure counts cached files, which the kernel takes back.
  expr: process_resident_memory_bytes / skerry_memory_limit_bytes > 0.9
  for: 15m
  summary: '{{ $process }} uses {{ $value | humanizePercentage }} of its memory limit.'

- alert: SkerryIndexCacheTooSmall
  # A start, or a backlog of many days, loads each index shard once: that ends within minutes.
  expr: rate(skerry_index_stream_loads_total[5m]) > 1
  for: 30m
  summary: '{{ $process }} reads the label sets of its streams from the disk {{ $value | printf "%.0f" }} times a second.'

- alert: SkerryClockWrong
  expr: skerry_clock_trusted == 0 and skerry_node_reporting == 1
  for: 10m
  summary: The clock of {{ $process }} does not agree with a majority.

- alert: SkerryCertificateExpiring
  expr: |
    skerry_tls_renewal_due_timestamp_seconds < time()
    unless on ($scope, instance) ALERTS{alertname="SkerryCertificateExpired"}
  for: 10m
  summary: A certificate of {{ $process }} should have been renewed.

- alert: SkerryCompactionLate
  expr: max by ($scope) (skerry_compaction_overdue_seconds > 300 or skerry_compaction_paused == 1)
  for: 15m
  summary: 'Blocks are not compacted: no worker takes them, or compaction is paused.'

- alert: SkerryCompactionFailing
  expr: |
    sum by ($scope) (increase(skerry_compaction_given_up_jobs_total[1h])) > 0
    or sum by ($scope) (increase(pyroscope_metastore_compaction_scheduler_queue_evicted_jobs_total[1h])) > 0
  for: 5m
  summary: Compaction jobs were given up after several failures.

- alert: SkerryTransfersLate
  expr: |
    max by ($scope, group) (skerry_transfers_oldest_seconds) > 300
    unless on ($scope) ALERTS{alertname="SkerryGroupUnavailable", alertstate="firing"}
  for: 10m
  summary: Compacted blocks of group {{ $labels.group }} have not reached their tenants' groups for {{ $value | humanizeDuration }}.

- alert: SkerryRetentionStopped
  expr: |
    max by ($scope) (
      skerry_cluster_findings{code=~"overrides-unusable|overrides-wrong|retention-differs|retention-asks|objects-not-deleted"}
      or increase(skerry_retention_sweeps_total{outcome="failed"}[1h]) > 2 and on ($scope, instance) skerry_clock_trusted == 1
    )
  for: 15m
  summary: Data does not expire as it is set to.

- alert: SkerryBucketFailing
  expr: |
    max by ($scope) (
      rate(skerry_objects_operation_failures_total[5m]) / rate(skerry_objects_operations_total[5m]) > 0.2
      or skerry_cluster_findings{code="placement-rules-old"}
    )
  for: 15m
  summary: Operations on the bucket fail.

- alert: SkerryDeadLettersRejected
  expr: max by ($scope) (skerry_dlq_rejected_entries) > 0
  for: 5m
  summary: 'Dead letters that can never be added: {{ $value }}.'

- alert: SkerryDeadLettersLeft
  expr: max by ($scope) (skerry_dlq_left_entry_age_seconds) > 300
  for: 10m
  summary: Dead letters are left to another metastore, which does not take them.

- alert: SkerryBucketNotOwned
  expr: max by ($scope, reason) (skerry_bucket_held) == 1
  for: 15m
  summary: 'The bucket''s owner record holds back deletions and dead letters: {{ $labels.reason }}.'

- alert: SkerrySettingWrong
  expr: |
    max by ($scope, setting) (skerry_setting_missing) == 1
    or label_replace(sum by ($scope) (rate(skerry_tls_reloads_total{result="failure"}[5m])) > 0, "setting", "tls.cert-file", "", "")
      unless on ($scope) ALERTS{alertname="SkerryCertificateExpired"}
    or label_replace(sum by ($scope) (rate(skerry_access_reloads_total{result="failure"}[5m])) > 0, "setting", "auth.file", "", "")
    or label_replace(sum by ($scope) (rate(skerry_audit_failures_total[1h])) > 0, "setting", "audit.file", "", "")
  for: 15m
  summary: The setting {{ $labels.setting }} is missing, or its file cannot be used.

- alert: SkerryBackupOld
  expr: max by ($scope, code) (skerry_cluster_findings{code=~"backup-old|backup-failed|backup-folder"})
  for: 30m
  summary: 'Scheduled backups do not succeed: {{ $labels.code }}.'

- alert: SkerryRestoreUnfinished
  expr: max by ($scope, code) (skerry_cluster_findings{code=~"restore-unfinished|rebuild-needed"})
  for: 30m
  summary: 'A restore needs an operator: {{ $labels.code }}.'

- alert: SkerryReplicaDiffered
  expr: max by ($scope) (skerry_cluster_findings{code=~"replicas-differ|replica-replaced", severity="warning"})
  for: 5m
  summary: A replica held other data than the majority of its group.

- alert: SkerryChangeStuck
  expr: |
    max by ($scope, code) (
      skerry_cluster_findings{code=~"operation-stuck|rebalance-stuck|drain-forgotten|node-leaving|groups-too-few|old-router"}
    )
  for: 15m
  summary: 'A change of the cluster needs an operator: {{ $labels.code }}.'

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
  summary: '{{ $process }} met a bug, and went on.'

# Nothing is broken.
info:
- alert: SkerryAdvice
  expr: |
    max by ($scope, code) (max_over_time(skerry_cluster_findings{severity="info", code!~"single-replica|certificate-ends|backup-old|backup-waits"}[5m]))
    or max by ($scope, code) (max_over_time(skerry_cluster_findings{code="never-begins"}[5m]))
    or label_replace(count by ($scope) (count by ($scope, version, revision) (skerry_build_info)) > 1, "code", "mixed-versions", "", "")
  for: 12h
  summary: 'skerry doctor has had advice for half a day: {{ $labels.code }}.'
