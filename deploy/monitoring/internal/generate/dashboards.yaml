# Panels of a row share its width. Each metric gets the selector of the dashboard's variables.
#
#   show     legends and queries; $i is Grafana's range for rates, and p99(HISTOGRAM; LABELS) a quantile
#   kind     timeseries unless it is stat or table
#   colors   of a stat: a color, then values and the colors from there on
#   words    of a stat: what is shown in place of values
#   empty    what is shown without data

- uid: skerry-overview
  title: Skerry / Overview
  rows:
  - title: Is it well?
    panels:
    - title: Cluster
      kind: stat
      about: Broken if a group has no leader, most adds fail, or a critical alert fires. Degraded if a process is down or not ready, or something warns. Run skerry doctor.
      show:
      - - ''
        - |
          2 * group(absent(skerry_node_reporting == 1) or skerry_cluster_group_led == 0 or ALERTS{alertstate="firing", severity="critical"}
            or sum(rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[2m])) / sum(rate(skerry_server_calls_total{call="AddBlock"}[2m])) > 0.5)
          or group(up == 0 or skerry_ready == 0 or absent(skerry_cluster_node_alive) or skerry_cluster_findings{severity!="info"}
            or ALERTS{alertstate="firing", severity="warning"})
          or vector(0)
      words: {0: Well, 1: Degraded, 2: Broken}
      colors: [green, 1, orange, 2, red]
    - title: Silent nodes
      kind: stat
      about: Nodes that the directory's leader does not hear from. skerry nodes names them.
      show: [['', 'sum(1 - max by (node_id) (skerry_cluster_node_alive))']]
      colors: [green, 1, orange]
    - title: Nodes that may fail
      kind: stat
      about: Voters that the weakest group can lose. At 0, restart no node.
      show: [['', 'clamp_min(min(skerry_cluster_group_spare_voters), 0)']]
      colors: [orange, 1, green]
    - title: Adds that fail
      kind: stat
      about: Segment-writers leave these blocks as dead letters.
      unit: percentunit
      empty: no adds
      show: [['', '(sum(rate(skerry_server_calls_total{call="AddBlock", code!="OK"}[5m])) or vector(0)) / (sum(rate(skerry_server_calls_total{call="AddBlock"}[5m])) > 0)']]
      colors: [green, 0.001, orange, 0.05, red]
    - title: Add, p99
      kind: stat
      about: Segment-writers wait 2 s.
      unit: s
      empty: no adds
      show: [['', 'histogram_quantile(0.99, sum by (le) (rate(skerry_server_call_duration_seconds_bucket{call="AddBlock"}[5m]))) >= 0']]
      colors: [green, 1, orange, 2, red]
    - title: Compaction overdue
      kind: stat
      about: How long work has been due without a worker.
      unit: s
      show: [['', 'max(skerry_compaction_overdue_seconds)']]
      colors: [green, 300, orange]
    - title: Dead letters
      kind: stat
      about: Blocks in the bucket that queries do not find, without those that are left to another metastore. See skerry dlq list.
      show: [['', 'sum(skerry_dlq_pending_entries) + sum(skerry_dlq_rejected_entries)']]
      colors: [green, 1, orange]
    - title: Fullest disk
      kind: stat
      about: A node refuses blocks shortly before its disk is full.
      unit: percentunit
      show: [['', 'max(1 - skerry_disk_free_bytes / skerry_disk_total_bytes)']]
      colors: [green, 0.8, orange, 0.95, red]
  - panels:
    - title: Alerts that fire
      kind: table
      about: Each has a section in the runbooks.
      empty: none
      show: [[Count, 'count by (alertname, severity) (ALERTS{alertstate="firing"})']]
    - title: Findings of the directory's leader
      kind: table
      about: skerry doctor tells their subjects, and what to do.
      empty: none
      show: [[Count, 'max by (code, severity) (skerry_cluster_findings)']]
    - title: Processes
      kind: table
      about: 1 is ready. A process without a node id is a router, or does not answer.
      empty: none
      show: [[Ready, 'sort(max by (instance, pod, node_id) (skerry_ready * on (instance) group_left (node_id) topk by (instance) (1, skerry_node_info) or on (instance) skerry_ready or on (instance) up == 0))']]
  - title: What Pyroscope sees
    panels:
    - title: Calls
      about: AddBlock comes from segment-writers, queries from query-frontends, the others mostly from compaction-workers.
      unit: reqps
      show: [['{{call}}', 'sum by (call) (rate(skerry_server_calls_total[$i]))']]
    - title: Calls that fail
      about: InvalidArgument is the caller's mistake. Pyroscope repeats all others.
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
      about: A node at 0 is drained, has just started, or has a bad disk or clock.
      show: [['{{instance}}', 'sum by (instance) (skerry_group_leader)']]
    - title: Writes of the busiest groups
      about: Groups that take streams have nearly all.
      unit: Bps
      show: [['group {{group}}', 'topk(10, max by (group) (rate(skerry_group_applied_bytes_total[$i])))']]
    - title: Blocks of the largest groups
      about: Growth without end means that compaction or retention is behind.
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_cluster_group_blocks{group!="1"}))']]
  - panels:
    - title: Skew of groups
      about: The most that a group has, divided by the mean. See skerry rebalance plan.
      show: [['{{of}}', 'max by (of) (skerry_rebalance_skew_ratio) > 0']]
    - title: Moves of ranges
      about: See skerry rebalance status.
      show: [[advised, 'max(skerry_rebalance_advised_moves)'], [pending, 'max(skerry_rebalance_pending_moves)']]
    - title: Data copied
      about: Ranges that move between groups, and replicas that are sent to nodes.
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
      about: Without a leader the group serves nothing. Group 1 is the directory, which holds no blocks.
      show: [['', 'max(skerry_cluster_group_led{group="$group"}) or max(skerry_group_leader{group="$group"})']]
      words: {0: None, 1: Elected}
      colors: [red, 1, green]
    - title: Voters that may fail
      kind: stat
      about: Below 0 the group has lost its majority.
      show: [['', 'min(skerry_cluster_group_spare_voters{group="$group"})']]
      colors: [red, 0, orange, 1, green]
    - title: Changes of leader, 15 minutes
      kind: stat
      about: Restarts explain a few.
      show: [['', 'round(sum(increase(skerry_group_leaderships_total{group="$group"}[15m])))']]
      colors: [green, 16, orange]
    - title: Blocks
      kind: stat
      about: In the group's index.
      show: [['', 'max(skerry_cluster_group_blocks{group="$group"})']]
      colors: [blue]
  - title: Replicas
    panels:
    - title: Who leads
      about: 1 for the leader.
      show: [['{{instance}}', 'skerry_group_leader{group="$group"}']]
    - title: Entries behind the leader
      about: Reports are up to a second apart, so a second's entries are normal. Steady growth is not.
      show: [['{{address}}', 'max by (address) (skerry_cluster_replica_behind_entries{group="$group"})']]
    - title: Applied
      about: All replicas should apply at the same rate.
      unit: Bps
      show: [['{{instance}}', 'rate(skerry_group_applied_bytes_total{group="$group"}[$i])']]
  - title: Writes
    panels:
    - title: Commands and entries
      about: Under load many commands share an entry. Commands are refused when the queue is full.
      unit: ops
      show:
      - [commands, 'sum(rate(skerry_group_entry_commands_sum{group="$group"}[$i]))']
      - [entries, 'sum(rate(skerry_group_entry_commands_count{group="$group"}[$i]))']
      - [refused, 'sum(rate(skerry_group_refused_commands_total{group="$group"}[$i]))']
    - title: From proposal to applied
      about: High with quick disks means a slow network, or busy processors.
      unit: s
      show: [[p50, 'p50(skerry_group_commit_duration_seconds_bucket{group="$group"})'], [p99, 'p99(skerry_group_commit_duration_seconds_bucket{group="$group"})']]
    - title: Commands that wait
      about: Hundreds mean that adds come faster than the group writes them.
      show: [['{{instance}}', 'skerry_group_waiting_commands{group="$group"}']]
  - title: Reads and background work
    panels:
    - title: Reads
      about: Any replica answers.
      unit: reqps
      show: [['{{instance}}', 'rate(skerry_group_reads_total{group="$group"}[$i])']]
    - title: Time of a read, p99
      about: Without waiting.
      unit: s
      show: [['{{instance}}', 'p99(skerry_group_query_duration_seconds_bucket{group="$group"}; instance)']]
    - title: Work that is late
      about: Both should stay at seconds.
      unit: s
      show: [[compaction, 'max(skerry_compaction_overdue_seconds{group="$group"})'], [transfers, 'max(skerry_transfers_oldest_seconds{group="$group"})']]

- uid: skerry-compaction
  title: Skerry / Compaction
  rows:
  - title: Compaction
    panels:
    - title: Polls of workers
      kind: stat
      about: At 0 no compaction-worker reaches the cluster.
      unit: reqps
      show: [['', 'sum(rate(skerry_server_calls_total{call="PollCompactionJobs", code="OK"}[5m])) or vector(0)']]
      colors: [orange, 0.001, green]
    - title: Groups paused
      kind: stat
      about: See skerry compaction resume.
      show: [['', 'sum(skerry_compaction_paused)']]
      colors: [green, 1, orange]
    - title: Jobs given up, 1 hour
      kind: stat
      about: Their blocks are tried again in smaller jobs. The workers' logs say why they failed.
      show: [['', 'round(sum(increase(skerry_compaction_given_up_jobs_total[1h])))']]
      colors: [green, 1, orange]
    - title: Retention asks
      kind: stat
      about: Index shards that wait for approval. See skerry retention plan.
      show: [['', 'sum(skerry_retention_index_shards_awaiting_approval)']]
      colors: [green, 1, orange]
  - panels:
    - title: Blocks that wait
      about: Steady growth means too few workers.
      show: [['level {{level}}', 'sum by (level) (pyroscope_metastore_compaction_global_queue_blocks_current)']]
    - title: Overdue
      about: How long work has been due without a worker, in the ten worst groups.
      unit: s
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_compaction_overdue_seconds))']]
    - title: Jobs
      about: A job is reassigned when its worker falls silent.
      show: [['{{status}}', 'sum by (status) (pyroscope_metastore_compaction_scheduler_queue_jobs)']]
  - panels:
    - title: Jobs that end
      about: Failures are leases that ended, and results that were refused.
      unit: ops
      show:
      - ['level {{level}}', 'sum by (level) (rate(pyroscope_metastore_compaction_scheduler_queue_completed_jobs_total[$i]))']
      - [failed, 'sum(rate(skerry_compaction_failed_jobs_total[$i]))']
    - title: Transfers that wait
      about: Compacted blocks on their way to their tenants' groups. See skerry transfers.
      show: [['group {{group}}', 'topk(10, max by (group) (skerry_transfers_waiting))']]
    - title: Time of a transfer
      about: From the end of the job until the tenant's group has the block.
      unit: s
      show: [[p99, 'p99(skerry_transfers_age_seconds_bucket)'], [oldest that waits, 'max(skerry_transfers_oldest_seconds)']]
  - title: Deletion
    panels:
    - title: Tombstones
      about: Lists of objects that workers have yet to delete. With steady growth the bucket grows, too.
      show: [['{{state}}', 'sum by (state) (skerry_tombstones)']]
    - title: Removed by retention, in a day
      about: Bytes of objects. It stays at 0 until data is older than its period.
      unit: bytes
      show: [[removed, 'sum(increase(skerry_retention_removed_object_bytes_total[1d]))']]
    - title: Sweeps of retention, in an hour
      about: Each group has four by default.
      empty: none
      show: [['{{outcome}}', 'sum by (outcome) (increase(skerry_retention_sweeps_total[1h]))']]
  - title: Bucket
    panels:
    - title: Dead letters
      about: See skerry dlq list.
      show: [[waiting, 'sum(skerry_dlq_pending_entries)'], [rejected, 'sum(skerry_dlq_rejected_entries)']]
    - title: Dead letters tried
      about: Each is a block that a segment-writer could not add in time.
      unit: ops
      empty: none
      show: [['{{status}}', 'sum by (status) (rate(pyroscope_metastore_dlq_recovery_attempts_total[$i])) > 0']]
    - title: Operations on the bucket
      about: The nodes' logs say why operations fail.
      unit: ops
      show: [[all, 'sum(rate(skerry_objects_operations_total[$i]))'], [failed, 'sum(rate(skerry_objects_operation_failures_total[$i]))']]

- uid: skerry-queries
  title: Skerry / Queries and tenants
  rows:
  - title: Queries
    panels:
    - title: Queries
      about: InvalidArgument also stands for queries that take too long, or have too large an answer.
      unit: reqps
      show: [['{{call}} {{code}}', 'sum by (call, code) (rate(skerry_server_calls_total{call=~"Query.*"}[$i]))']]
    - title: Latency
      about: Routers log slow queries with their cost.
      unit: s
      show:
      - ['{{call}} p50', 'p50(skerry_server_call_duration_seconds_bucket{call=~"Query.*"}; call)']
      - ['{{call}} p99', 'p99(skerry_server_call_duration_seconds_bucket{call=~"Query.*"}; call)']
    - title: Blocks for each query
      about: Both rise when compaction is behind.
      show:
      - [tested, 'sum(rate(skerry_router_query_blocks_tested_total[$i])) / sum(rate(skerry_router_query_groups_count[$i]))']
      - [returned, 'sum(rate(skerry_router_query_blocks_returned_total[$i])) / sum(rate(skerry_router_query_groups_count[$i]))']
  - title: Tenants
    panels:
    - title: Processors that tenants' queries keep busy
      about: Each node names its three busiest of the last minute.
      empty: none
      show: [['{{tenant}} {{kind}}', 'topk(10, sum by (tenant, kind) (skerry_node_busiest_reads_processors))']]
    - title: Shards that tenants' datasets are spread over
      about: The ten tenants with the most. See skerry placement show.
      empty: no placement rules
      show: [['{{tenant}}', 'topk(10, sum by (tenant) (pyroscope_adaptive_placement_dataset_shard_limit))']]
  - title: Limits
    panels:
    - title: Reads in progress
      about: Above -limits.max-reads, queries wait.
      show: [['{{instance}}', 'skerry_node_reads_in_progress']]
    - title: Memory of answers
      about: Near -limits.max-answers-bytes, large queries wait.
      unit: bytes
      show: [['{{instance}}', 'skerry_answers_bytes']]
    - title: Refusals
      about: By the limit that was reached.
      unit: reqps
      show:
      - [requests, 'sum(rate(skerry_server_refused_requests_total{kind="read"}[$i]))']
      - [answers, 'sum(rate(skerry_answers_refused_total[$i]))']
      - ['reads: {{limit}}', 'sum by (limit) (rate(skerry_node_refused_reads_total[$i]))']
  - title: Routers
    panels:
    - title: Calls to nodes that fail
      about: Routers repeat them elsewhere, which takes time.
      unit: reqps
      empty: none
      show: [['{{outcome}}', 'sum by (outcome) (rate(skerry_router_attempts_total{outcome!="ok"}[$i]))']]
    - title: Answers, by zone of the node
      about: A router with -zone reads in its own zone.
      unit: Bps
      show: [['zone {{node_zone}}', 'sum by (node_zone) (rate(skerry_router_answer_bytes_total[$i]))']]
    - title: Labels read from the disk
      about: If it stays high, raise -store.index-cache-bytes.
      unit: Bps
      show: [['{{instance}}', 'sum by (instance) (rate(skerry_group_query_bytes_loaded_total[$i]))']]

- uid: skerry-resources
  title: Skerry / Disks and memory
  rows:
  - title: Disks
    panels:
    - title: Disk in use
      about: Of the whole file system.
      unit: percentunit
      show: [['{{instance}}', 'max by (instance) (1 - skerry_disk_free_bytes / skerry_disk_total_bytes)']]
    - title: Index and Raft log
      about: The log is bounded. The index grows until retention removes as much as comes.
      unit: bytes
      show: [['{{instance}} index', 'skerry_kv_disk_usage_bytes'], ['{{instance}} log', 'skerry_raft_log_disk_usage_bytes']]
    - title: Sync of the Raft log, p99
      about: Each add waits for one. More than 10 ms is slow.
      unit: s
      show: [['{{instance}}', 'p99(skerry_raft_log_sync_duration_seconds_bucket; instance)']]
  - title: Store
    panels:
    - title: Compaction debt
      about: Of the store, not of blocks. With steady growth the disk does not keep up.
      unit: bytes
      show: [['{{instance}}', 'skerry_kv_compaction_debt_bytes']]
    - title: Time that writes stall
      about: Adds wait meanwhile.
      unit: percentunit
      show: [['{{instance}}', 'rate(skerry_kv_write_stall_seconds_total[$i])']]
    - title: Cache misses
      about: If they stay high, raise -store.cache-bytes.
      unit: ops
      show: [['{{instance}}', 'rate(skerry_kv_cache_misses_total[$i])']]
  - title: Backups and comparisons
    panels:
    - title: Age of the last backup
      about: It should stay below twice backup-every. Empty without a backup.
      unit: s
      show: [['backup', 'max(skerry_cluster_backup_age_seconds)']]
    - title: Age of the oldest comparison of replicas
      about: It should stay near compare-every. A group waits until it has all its replicas.
      unit: s
      show: [['comparison', 'max(skerry_cluster_group_comparison_age_seconds)']]
    - title: Processors for reading whole replicas
      about: Backups and digests rest while clients wait longer than usual.
      show: [['{{instance}} {{kind}}', 'rate(skerry_node_scan_seconds_total[$i])']]
  - title: Memory
    panels:
    - title: Resident memory
      about: Go's heap, the store's cache and its memtables.
      unit: bytes
      show: [['{{instance}}', 'process_resident_memory_bytes']]
    - title: Share of the limit
      about: At the container's limit the process is killed.
      unit: percentunit
      empty: no limit
      show: [['{{instance}}', 'process_resident_memory_bytes / skerry_memory_limit_bytes']]
    - title: Parts, the most of any process
      about: Caches fill up to their settings, and stay there.
      unit: bytes
      show: [[heap, 'max(go_memstats_heap_inuse_bytes)'], [cache, 'max(skerry_kv_cache_bytes)'], [memtables, 'max(skerry_kv_memtable_bytes)'], [answers, 'max(skerry_answers_bytes)']]
  - title: Processes
    panels:
    - title: Processors
      about: Compare with what the machine or the container has.
      show: [['{{instance}}', 'rate(process_cpu_seconds_total[$i])']]
    - title: Connections of the fullest port
      about: At the limit idle connections are closed, and then new ones.
      unit: percentunit
      show: [['{{instance}}', 'max by (instance) (skerry_connections_open / skerry_connections_max)']]
    - title: Clock, off the majority
      about: Beyond 10 s the node deletes nothing.
      unit: s
      show: [['{{instance}}', 'abs(skerry_clock_ahead_seconds)']]
