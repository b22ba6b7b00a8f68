# The panels of a row share its width equally. The generator adds the dashboard's variables as a selector to each metric.
#
#   show     pairs of a legend and a query; $i is Grafana's rate interval, and p99(HISTOGRAM; LABELS) is a quantile
#   kind     stat or table; the default is a time series
#   colors   for a stat: the base color, followed by pairs of a threshold and a color
#   words    for a stat: texts to show instead of values
#   empty    the text to show when there is no data

- uid: skerry-overview
  title: Skerry / Overview
  rows:
  - title: Health
    panels:
    - title: Cluster
      kind: stat
      about: Broken if a group has no leader, most writes fail, or a critical alert fires. Degraded if a process is down or not ready, or if there is a warning. Run skerry doctor for details.
      show:
      - - ''
        - |
          2 * group(absent(skerry_node_reporting == 1) or skerry_cluster_group_led == 0 or ALERTS{alertstate="firing", severity="critical"}
            or sum(rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[2m])) / sum(rate(skerry_server_calls_total{call="AddBlock"}[2m])) > 0.5)
          or group(up == 0 or skerry_ready == 0 or absent(skerry_cluster_node_alive) or skerry_cluster_findings{severity!="info"}
            or ALERTS{alertstate="firing", severity="warning"})
          or vector(0)
      words: {0: Healthy, 1: Degraded, 2: Broken}
      colors: [green, 1, orange, 2, red]
    - title: Unreachable nodes
      kind: stat
      about: Nodes from which the directory group's leader receives no heartbeats. skerry nodes lists them.
      show: [['', 'sum(1 - max by (node_id) (skerry_cluster_node_alive))']]
      colors: [green, 1, orange]
    - title: Node failures tolerated
      kind: stat
      about: How many more voters the weakest group can lose without losing its quorum. Do not restart a node while this is 0.
      show: [['', 'clamp_min(min(skerry_cluster_group_spare_voters), 0)']]
      colors: [orange, 1, green]
    - title: AddBlock error rate
      kind: stat
      about: The fraction of AddBlock calls that fail. Segment-writers store these blocks as dead letters.
      unit: percentunit
      empty: no writes
      show: [['', '(sum(rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[5m])) or vector(0)) / (sum(rate(skerry_server_calls_total{call="AddBlock"}[5m])) > 0)']]
      colors: [green, 0.001, orange, 0.05, red]
    - title: AddBlock latency, p99
      kind: stat
      about: Segment-writers time out after 2 s.
      unit: s
      empty: no writes
      show: [['', 'histogram_quantile(0.99, sum by (le) (rate(skerry_server_call_duration_seconds_bucket{call="AddBlock"}[5m]))) >= 0']]
      colors: [green, 1, orange, 2, red]
    - title: Compaction overdue
      kind: stat
      about: How long due compaction work has been waiting for a worker.
      unit: s
      show: [['', 'max(skerry_compaction_overdue_seconds)']]
      colors: [green, 300, orange]
    - title: Dead letters
      kind: stat
      about: Blocks that are in the bucket but not in the index, so queries miss them. Excludes those left for another metastore. See skerry dlq list.
      show: [['', 'sum(skerry_dlq_pending_entries) + sum(skerry_dlq_rejected_entries)']]
      colors: [green, 1, orange]
    - title: Fullest disk
      kind: stat
      about: A node refuses new blocks shortly before its disk is full.
      unit: percentunit
      show: [['', 'max(1 - skerry_disk_free_bytes / skerry_disk_total_bytes)']]
      colors: [green, 0.8, orange, 0.95, red]
  - panels:
    - title: Firing alerts
      kind: table
      about: Each alert has a section in the runbooks.
      empty: none
      show: [[Count, 'count by (alertname, severity) (ALERTS{alertstate="firing"})']]
    - title: Findings of the directory group's leader
      kind: table
      about: Run skerry doctor to see what each finding affects, and how to fix it.
      empty: none
      show: [[Count, 'max by (code, severity) (skerry_cluster_findings)']]
    - title: Processes
      kind: table
      about: 1 means ready. A process without a node ID is a router, or cannot be scraped.
      empty: none
      show: [[Ready, 'sort(max by (instance, pod, node_id) (skerry_ready * on (instance) group_left (node_id) topk by (instance) (1, skerry_node_info) or on (instance) skerry_ready or on (instance) up == 0))']]
  - title: Calls from Pyroscope
    panels:
    - title: Calls
      about: AddBlock comes from segment-writers, and queries come from query-frontends. Most other calls come from compaction-workers.
      unit: reqps
      show: [['{{call}}', 'sum by (call) (rate(skerry_server_calls_total[$i]))']]
    - title: Failed calls
      about: InvalidArgument is a client error. Pyroscope retries calls that fail with any other code.
      unit: reqps
      empty: none
      show: [['{{call}} {{code}}', 'sum by (call, code) (rate(skerry_server_calls_total{code!="OK"}[$i])) > 0']]
    - title: Latency, p99
      about: Measured in the routers.
      unit: s
      show: [['{{call}}', 'p99(skerry_server_call_duration_seconds_bucket; call)']]
  - title: Groups
    panels:
    - title: Groups led, by node
      about: A node that leads no group is drained, has just started, or has a disk or clock problem.
      show: [['{{instance}}', 'sum by (instance) (skerry_group_leader)']]
    - title: Write rate of the busiest groups
      about: The groups that receive segments get nearly all writes.
      unit: Bps
      show: [['group {{group}}', 'topk(10, max by (group) (rate(skerry_group_applied_bytes_total[$i])))']]
    - title: Blocks of the largest groups
      about: Continuous growth means that compaction or retention is falling behind.
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_cluster_group_blocks{group!="1"}))']]
  - panels:
    - title: Group skew
      about: The value of the most loaded group, divided by the mean of all groups. See skerry rebalance plan.
      show: [['{{of}}', 'max by (of) (skerry_rebalance_skew_ratio) > 0']]
    - title: Range moves
      about: Recommended and pending moves. See skerry rebalance status.
      show: [[advised, 'max(skerry_rebalance_advised_moves)'], [pending, 'max(skerry_rebalance_pending_moves)']]
    - title: Data copied
      about: Data copied for range moves between groups, and for snapshots sent to replicas.
      unit: Bps
      show: [[ranges, 'sum(rate(skerry_moves_copied_bytes_total[$i]))'], [replicas, 'sum(rate(skerry_raft_transport_sent_bytes_total{kind="snapshot"}[$i]))']]

- uid: skerry-group
  title: Skerry / Group
  group: true
  rows:
  - title: Group $group
    panels:
    - title: Leader
      kind: stat
      about: A group without a leader cannot serve requests. Group 1 is the directory group, which holds no blocks.
      show: [['', 'max(skerry_cluster_group_led{group="$group"}) or max(skerry_group_leader{group="$group"})']]
      words: {0: None, 1: Elected}
      colors: [red, 1, green]
    - title: Voter failures tolerated
      kind: stat
      about: A value below 0 means that the group has lost its quorum.
      show: [['', 'min(skerry_cluster_group_spare_voters{group="$group"})']]
      colors: [red, 0, orange, 1, green]
    - title: Leader changes in 15 minutes
      kind: stat
      about: A few changes are normal during restarts.
      show: [['', 'round(sum(increase(skerry_group_leaderships_total{group="$group"}[15m])))']]
      colors: [green, 16, orange]
    - title: Blocks
      kind: stat
      about: The number of blocks in the group's index.
      show: [['', 'max(skerry_cluster_group_blocks{group="$group"})']]
      colors: [blue]
  - title: Replicas
    panels:
    - title: Leader by node
      about: The value is 1 on the leader, and 0 on the other replicas.
      show: [['{{instance}}', 'skerry_group_leader{group="$group"}']]
    - title: Entries behind the leader
      about: Nodes report up to a second apart, so a lag of one second's entries is normal. A steadily growing lag is not.
      show: [['{{address}}', 'max by (address) (skerry_cluster_replica_behind_entries{group="$group"})']]
    - title: Apply rate
      about: All replicas should apply at the same rate.
      unit: Bps
      show: [['{{instance}}', 'rate(skerry_group_applied_bytes_total{group="$group"}[$i])']]
  - title: Writes
    panels:
    - title: Commands and entries
      about: Under load, many commands are batched into one Raft entry. Commands are refused when the queue is full.
      unit: ops
      show:
      - [commands, 'sum(rate(skerry_group_entry_commands_sum{group="$group"}[$i]))']
      - [entries, 'sum(rate(skerry_group_entry_commands_count{group="$group"}[$i]))']
      - [refused, 'sum(rate(skerry_group_refused_commands_total{group="$group"}[$i]))']
    - title: Commit latency
      about: The time from proposing an entry to applying it. If it is high although the disks are fast, the network is slow or the CPUs are busy.
      unit: s
      show: [[p50, 'p50(skerry_group_commit_duration_seconds_bucket{group="$group"})'], [p99, 'p99(skerry_group_commit_duration_seconds_bucket{group="$group"})']]
    - title: Queued commands
      about: Hundreds of queued commands mean that writes arrive faster than the group can commit them.
      show: [['{{instance}}', 'skerry_group_waiting_commands{group="$group"}']]
  - title: Reads and background work
    panels:
    - title: Reads
      about: Any replica can serve reads.
      unit: reqps
      show: [['{{instance}}', 'rate(skerry_group_reads_total{group="$group"}[$i])']]
    - title: Read duration, p99
      about: Excludes the time that a read waits before it runs.
      unit: s
      show: [['{{instance}}', 'p99(skerry_group_query_duration_seconds_bucket{group="$group"}; instance)']]
    - title: Delay of background work
      about: How long compaction and transfers are overdue. Both should stay within a few seconds.
      unit: s
      show: [[compaction, 'max(skerry_compaction_overdue_seconds{group="$group"})'], [transfers, 'max(skerry_transfers_oldest_seconds{group="$group"})']]

- uid: skerry-compaction
  title: Skerry / Compaction
  rows:
  - title: Compaction
    panels:
    - title: Worker polls
      kind: stat
      about: A rate of 0 means that no compaction-worker reaches the cluster.
      unit: reqps
      show: [['', 'sum(rate(skerry_server_calls_total{call="PollCompactionJobs", code="OK"}[5m])) or vector(0)']]
      colors: [orange, 0.001, green]
    - title: Groups paused
      kind: stat
      about: The number of groups in which compaction is paused. See skerry compaction resume.
      show: [['', 'sum(skerry_compaction_paused)']]
      colors: [green, 1, orange]
    - title: Jobs abandoned in 1 hour
      kind: stat
      about: The blocks of an abandoned job are retried in smaller jobs. The workers' logs show why the job failed.
      show: [['', 'round(sum(increase(skerry_compaction_given_up_jobs_total[1h])))']]
      colors: [green, 1, orange]
    - title: Deletions awaiting approval
      kind: stat
      about: Index shards that retention will delete only after an operator approves. See skerry retention plan.
      show: [['', 'sum(skerry_retention_index_shards_awaiting_approval)']]
      colors: [green, 1, orange]
  - panels:
    - title: Queued blocks
      about: Steady growth means that there are too few workers, unless skerry_compaction_paced is 1.
      show: [['level {{level}}', 'sum by (level) (pyroscope_metastore_compaction_global_queue_blocks_current)']]
    - title: Overdue
      about: How long due compaction work has been waiting for a worker, in the ten worst groups.
      unit: s
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_compaction_overdue_seconds))']]
    - title: Jobs
      about: A job is reassigned when its worker stops reporting.
      show: [['{{status}}', 'sum by (status) (pyroscope_metastore_compaction_scheduler_queue_jobs)']]
  - panels:
    - title: Merging
      about: The blocks that wait for a merge, and those that merging has saved so far. skerry compaction status says why blocks stay.
      show: [[waiting, 'sum(skerry_compaction_merge_waiting_blocks)'], [saved, 'sum(skerry_compaction_merge_saved_blocks)']]
    - title: Storage saved by merging
      about: By how much merged objects were smaller than their sources, including those that have expired since.
      unit: bytes
      show: [[saved, 'sum(skerry_compaction_merge_saved_bytes)']]
  - panels:
    - title: Finished jobs
      about: A job counts as failed if its lease expired or its result was refused.
      unit: ops
      show:
      - ['level {{level}}', 'sum by (level) (rate(pyroscope_metastore_compaction_scheduler_queue_completed_jobs_total[$i]))']
      - [failed, 'sum(rate(skerry_compaction_failed_jobs_total[$i]))']
    - title: Pending transfers
      about: Compacted blocks on their way to their tenants' groups. See skerry transfers.
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_transfers_waiting))']]
    - title: Transfer latency
      about: From the end of the job until the tenant's group has the block.
      unit: s
      show: [[p99, 'p99(skerry_transfers_age_seconds_bucket)'], [oldest pending, 'max(skerry_transfers_oldest_seconds)']]
  - title: Deletion
    panels:
    - title: Tombstones
      about: Lists of objects that workers have yet to delete. With steady growth the bucket grows, too.
      show: [['{{state}}', 'sum by (state) (skerry_tombstones)']]
    - title: Removed by retention in 1 day
      about: The total size of the removed objects. It stays at 0 until some data is older than its retention period.
      unit: bytes
      show: [[removed, 'sum(increase(skerry_retention_removed_object_bytes_total[1d]))']]
    - title: Retention sweeps in 1 hour
      about: By default, each group runs four sweeps an hour.
      empty: none
      show: [['{{outcome}}', 'sum by (outcome) (increase(skerry_retention_sweeps_total[1h]))']]
  - title: Bucket
    panels:
    - title: Dead letters
      about: See skerry dlq list.
      show: [[waiting, 'sum(skerry_dlq_pending_entries)'], [rejected, 'sum(skerry_dlq_rejected_entries)']]
    - title: Dead letter recovery attempts
      about: A dead letter is a block that a segment-writer could not add in time.
      unit: ops
      empty: none
      show: [['{{status}}', 'sum by (status) (rate(pyroscope_metastore_dlq_recovery_attempts_total[$i])) > 0']]
    - title: Bucket operations
      about: The nodes' logs show why operations fail.
      unit: ops
      show: [[all, 'sum(rate(skerry_objects_operations_total[$i]))'], [failed, 'sum(rate(skerry_objects_operation_failures_total[$i]))']]

- uid: skerry-queries
  title: Skerry / Queries and tenants
  rows:
  - title: Queries
    panels:
    - title: Queries
      about: InvalidArgument also covers queries that run too long, or whose response is too large.
      unit: reqps
      show: [['{{call}} {{code}}', 'sum by (call, code) (rate(skerry_server_calls_total{call=~"Query.*"}[$i]))']]
    - title: Latency
      about: Routers log slow queries with their cost.
      unit: s
      show:
      - ['{{call}} p50', 'p50(skerry_server_call_duration_seconds_bucket{call=~"Query.*"}; call)']
      - ['{{call}} p99', 'p99(skerry_server_call_duration_seconds_bucket{call=~"Query.*"}; call)']
    - title: Blocks per query
      about: The blocks examined and returned per query. Both rise when compaction falls behind.
      show:
      - [tested, 'sum(rate(skerry_router_query_blocks_tested_total[$i])) / sum(rate(skerry_router_query_groups_count[$i]))']
      - [returned, 'sum(rate(skerry_router_query_blocks_returned_total[$i])) / sum(rate(skerry_router_query_groups_count[$i]))']
  - title: Tenants
    panels:
    - title: Query CPU by tenant
      about: CPU cores used. Each node reports its three busiest tenants of the last minute.
      empty: none
      show: [['{{tenant}} {{kind}}', 'topk(10, sum by (tenant, kind) (skerry_node_busiest_reads_processors))']]
    - title: Stored bytes by tenant
      about: The ten largest tenants. See skerry usage.
      unit: bytes
      empty: no compacted blocks
      show: [['{{tenant}}', 'topk(10, max by (tenant) (skerry_tenant_stored_bytes))']]
    - title: Shards by tenant
      about: The ten tenants whose datasets are spread over the most shards. See skerry placement show.
      empty: no placement rules
      show: [['{{tenant}}', 'topk(10, sum by (tenant) (pyroscope_adaptive_placement_dataset_shard_limit))']]
  - title: Limits
    panels:
    - title: Reads in progress
      about: Once -limits.max-reads is reached, further queries wait.
      show: [['{{instance}}', 'skerry_node_reads_in_progress']]
    - title: Response memory
      about: Large queries wait when this approaches half of -limits.max-answers-bytes.
      unit: bytes
      show: [['{{instance}}', 'skerry_answers_bytes']]
    - title: Refused queries
      about: Refusals, by the limit that was reached.
      unit: reqps
      show:
      - [requests, 'sum(rate(skerry_server_refused_requests_total{kind="read"}[$i]))']
      - [answers, 'sum(rate(skerry_answers_refused_total[$i]))']
      - ['reads: {{limit}}', 'sum by (limit) (rate(skerry_node_refused_reads_total[$i]))']
  - title: Routers
    panels:
    - title: Failed calls to nodes
      about: Routers retry these calls on another node, which adds latency.
      unit: reqps
      empty: none
      show: [['{{outcome}}', 'sum by (outcome) (rate(skerry_router_attempts_total{outcome!="ok"}[$i]))']]
    - title: Response bytes by node zone
      about: A router that has -zone set prefers nodes in its own zone for reads.
      unit: Bps
      show: [['zone {{node_zone}}', 'sum by (node_zone) (rate(skerry_router_answer_bytes_total[$i]))']]
    - title: Labels read from disk
      about: If this stays high, raise -store.index-cache-bytes.
      unit: Bps
      show: [['{{instance}}', 'sum by (instance) (rate(skerry_group_query_bytes_loaded_total[$i]))']]

- uid: skerry-resources
  title: Skerry / Disks and memory
  rows:
  - title: Disks
    panels:
    - title: Disk in use
      about: The usage of the whole file system that holds the data directory.
      unit: percentunit
      show: [['{{instance}}', 'max by (instance) (1 - skerry_disk_free_bytes / skerry_disk_total_bytes)']]
    - title: Index and Raft log
      about: The size of the Raft log is bounded. The index grows until retention removes data as fast as it arrives.
      unit: bytes
      show: [['{{instance}} index', 'skerry_kv_disk_usage_bytes'], ['{{instance}} log', 'skerry_raft_log_disk_usage_bytes']]
    - title: Raft log sync latency, p99
      about: Each write waits for a sync. More than 10 ms is slow.
      unit: s
      show: [['{{instance}}', 'p99(skerry_raft_log_sync_duration_seconds_bucket; instance)']]
  - title: Store
    panels:
    - title: Compaction debt
      about: Pending compaction in the storage engine, not compaction of blocks. Steady growth means that the disk cannot keep up.
      unit: bytes
      show: [['{{instance}}', 'skerry_kv_compaction_debt_bytes']]
    - title: Write stalls
      about: The fraction of time in which the store stalls. Writes wait during a stall.
      unit: percentunit
      show: [['{{instance}}', 'rate(skerry_kv_write_stall_seconds_total[$i])']]
    - title: Cache misses
      about: If misses stay high, raise -store.cache-bytes.
      unit: ops
      show: [['{{instance}}', 'rate(skerry_kv_cache_misses_total[$i])']]
  - title: Backups and comparisons
    panels:
    - title: Age of the last backup
      about: This should stay below twice the setting backup-every. The panel is empty if there is no backup.
      unit: s
      show: [['backup', 'max(skerry_cluster_backup_age_seconds)']]
    - title: Age of the oldest comparison of replicas
      about: This should stay near the setting compare-every. A group is compared only while it has all its replicas.
      unit: s
      show: [['comparison', 'max(skerry_cluster_group_comparison_age_seconds)']]
    - title: CPU for backups and comparisons
      about: Backups and replica comparisons pause while client latency is higher than usual.
      show: [['{{instance}} {{kind}}', 'rate(skerry_node_scan_seconds_total[$i])']]
  - title: Memory
    panels:
    - title: Resident memory
      about: Includes the Go heap, the store's cache and its memtables.
      unit: bytes
      show: [['{{instance}}', 'process_resident_memory_bytes']]
    - title: Memory used, relative to the limit
      about: The process is killed when it reaches the container's limit.
      unit: percentunit
      empty: no limit
      show: [['{{instance}}', 'process_resident_memory_bytes / skerry_memory_limit_bytes']]
    - title: Memory by component, maximum over processes
      about: Caches grow to their configured size, and stay there.
      unit: bytes
      show: [[heap, 'max(go_memstats_heap_inuse_bytes)'], [cache, 'max(skerry_kv_cache_bytes)'], [memtables, 'max(skerry_kv_memtable_bytes)'], [answers, 'max(skerry_answers_bytes)']]
  - title: Processes
    panels:
    - title: CPU usage
      about: CPU cores used. Compare this with the cores of the machine or the container.
      show: [['{{instance}}', 'rate(process_cpu_seconds_total[$i])']]
    - title: Connections, relative to the limit
      about: Shows the port that is closest to its limit. At the limit, idle connections are closed first, and then new ones are refused.
      unit: percentunit
      show: [['{{instance}}', 'max by (instance) (skerry_connections_open / skerry_connections_max)']]
    - title: Clock offset from the majority
      about: A node whose clock is off by more than 10 s deletes nothing.
      unit: s
      show: [['{{instance}}', 'abs(skerry_clock_ahead_seconds)']]
