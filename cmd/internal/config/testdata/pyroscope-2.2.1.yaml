# The keys and default values that Pyroscope 2.2.1 serves at /api/v1/status/config/default.
target: all
api:
    base-url: ""
server:
    http_listen_network: tcp
    http_listen_address: ""
    http_listen_port: 4040
    http_listen_conn_limit: 0
    grpc_listen_network: tcp
    grpc_listen_address: ""
    grpc_listen_port: 9095
    grpc_listen_conn_limit: 0
    grpc_collect_max_streams_by_conn: true
    proxy_protocol_enabled: false
    tls_cipher_suites: ""
    tls_min_version: ""
    http_tls_config:
        cert: ""
        key: null
        client_ca: ""
        cert_file: ""
        key_file: ""
        client_auth_type: ""
        client_ca_file: ""
    grpc_tls_config:
        cert: ""
        key: null
        client_ca: ""
        cert_file: ""
        key_file: ""
        client_auth_type: ""
        client_ca_file: ""
    register_instrumentation: true
    report_grpc_codes_in_instrumentation_label_enabled: false
    graceful_shutdown_timeout: 30s
    http_server_read_timeout: 30s
    http_server_read_header_timeout: 0s
    http_server_write_timeout: 30s
    http_server_idle_timeout: 2m0s
    http_log_closed_connections_without_response_enabled: false
    grpc_server_max_recv_msg_size: 104857600
    grpc_server_max_send_msg_size: 104857600
    grpc_server_max_concurrent_streams: 100
    grpc_server_max_connection_idle: 2562047h47m16.854775807s
    grpc_server_max_connection_age: 2562047h47m16.854775807s
    grpc_server_max_connection_age_grace: 2562047h47m16.854775807s
    grpc_server_keepalive_time: 2h0m0s
    grpc_server_keepalive_timeout: 20s
    grpc_server_min_time_between_pings: 1s
    grpc_server_ping_without_stream_allowed: false
    grpc_server_num_workers: 0
    grpc_server_stats_tracking_enabled: true
    grpc_server_recv_buffer_pools_enabled: false
    grpc_server_read_buffer_size: 32768
    grpc_server_write_buffer_size: 32768
    log_format: logfmt
    log_level: info
    log_source_ips_enabled: false
    log_source_ips_full: false
    log_source_ips_header: ""
    log_source_ips_regex: ""
    log_request_headers: false
    log_request_at_info_level_enabled: false
    log_request_exclude_headers_list: ""
    trace_request_headers: false
    trace_request_exclude_headers_list: ""
    http_path_prefix: ""
    cluster_validation:
        label: ""
        additional_labels: ""
        grpc:
            enabled: false
            soft_validation: false
        http:
            enabled: false
            soft_validation: false
            excluded_paths: ""
            excluded_user_agents: ""
    create_new_traces: false
metastore:
    address: localhost:9095
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 5s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    min_ready_duration: 15s
    raft:
        dir: ./data/v2/metastore/raft
        snapshots_dir: ./data/v2/metastore/raft
        snapshots_import_dir: ""
        bootstrap_peers: []
        bootstrap_expect_peers: 1
        auto_join: false
        server_id: localhost:9099
        bind_address: localhost:9099
        advertise_address: localhost:9099
        apply_timeout: 5s
        log_index_check_interval: 14ms
        read_index_max_distance: 10240
        wal_cache_entries: 512
        trailing_logs: 18432
        snapshots_retain: 3
        snapshot_interval: 3m0s
        snapshot_threshold: 8192
        transport_conn_pool_size: 10
        transport_timeout: 10s
        log_store_timeout: 10s
    snapshot_compression: zstd
    snapshot_rate_limit: 15
    snapshot_compact_on_restore: false
    data_dir: ./data/v2/metastore/data
    index:
        shard_cache_size: 2000
        block_write_cache_size: 10000
        block_read_cache_size: 100000
        cleanup_max_partitions: 32
        cleanup_grace_period: 6h0m0s
        cleanup_interval: 15m0s
        dlq_recovery_check_interval: 15s
    levels:
        - maxblocks: 20
          maxage: 36000000000
        - maxblocks: 10
          maxage: 720000000000
        - maxblocks: 10
          maxage: 10800000000000
    cleanupbatchsize: 2
    cleanupdelay: 15m0s
    cleanupjobminlevel: 0
    cleanupjobmaxlevel: 1
    compaction_max_failures: 3
    compaction_job_lease_duration: 15s
    compaction_max_job_queue_size: 10000
distributor:
    pushtimeout: 5s
    pool_config:
        client_cleanup_period: 15s
        health_check_ingesters: true
        remote_timeout: 5s
    ring:
        kvstore:
            store: memberlist
            prefix: collectors/
            consul:
                host: localhost:8500
                acl_token: ""
                http_client_timeout: 20s
                consistent_reads: false
                watch_rate_limit: 1
                watch_burst_size: 1
                cas_retry_delay: 1s
            etcd:
                endpoints: []
                dial_timeout: 10s
                max_retries: 10
                tls_enabled: false
                tls_cert_path: ""
                tls_key_path: ""
                tls_ca_path: ""
                tls_server_name: ""
                tls_insecure_skip_verify: false
                tls_cipher_suites: ""
                tls_min_version: ""
                username: ""
                password: ""
            multi:
                primary: ""
                secondary: ""
                mirror_enabled: false
                mirror_timeout: 2s
        heartbeat_period: 15s
        heartbeat_timeout: 1m0s
        instance_id: host
        instance_interface_names:
            - eth0
        instance_port: 0
        instance_addr: ""
        instance_enable_ipv6: false
frontend:
    scheduler_address: ""
    scheduler_dns_lookup_period: 0s
    scheduler_worker_concurrency: 5
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 5s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    async_queries_enabled: false
    instance_interface_names:
        - eth0
    instance_addr: ""
    instance_enable_ipv6: false
    instance_port: 0
    address: ""
query_backend:
    address: localhost:9095
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 5s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    client_timeout: 30s
adaptive_placement:
    placement_rules_update_interval: 15s
    placement_rules_retention_period: 15m0s
    stats_confidence_period: 0s
    stats_aggregation_window: 3m0s
    stats_retention_period: 15m0s
    export_shard_limit_metrics: true
    export_shard_usage_metrics: false
    export_shard_usage_breakdown_metrics: false
symbolizer:
    debuginfod_url: https://debuginfod.elfutils.org
    max_debuginfod_concurrency: 10
frontend_worker:
    scheduler_address: ""
    dns_lookup_duration: 0s
    id: ""
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 5s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    max_concurrent: 4
limits:
    ingestion_rate_mb: 4
    ingestion_burst_size_mb: 2
    ingestion_limit: null
    ingestion_body_limit_mb: 256
    distributor_sampling: null
    keep_stripped_profiles: false
    max_label_name_length: 1024
    max_label_value_length: 2048
    max_label_names_per_series: 30
    max_sessions_per_series: 0
    enforce_labels_order: false
    disable_label_sanitization: true
    push_max_concurrency: 256
    max_profile_size_bytes: 4194304
    max_profile_stacktrace_samples: 16000
    max_profile_stacktrace_sample_labels: 100
    max_profile_stacktrace_depth: 1000
    max_profile_symbol_value_length: 65535
    distributor_usage_groups: null
    distributor_aggregation_window: 0s
    distributor_aggregation_period: 0s
    ingestion_relabeling_rules: []
    ingestion_relabeling_default_rules_position: first
    sample_type_relabeling_rules: []
    ingestion_tenant_shard_size: 0
    ingestion_artificial_delay: 0s
    max_local_series_per_tenant: 0
    max_global_series_per_tenant: 5000
    max_query_lookback: 1w
    max_query_length: 1d
    max_query_parallelism: 0
    query_analysis_enabled: true
    query_analysis_series_enabled: false
    include_stripped_profiles: false
    max_flamegraph_nodes_default: 8192
    max_flamegraph_nodes_max: 1048576
    max_flamegraph_nodes_on_select_merge_profile: false
    store_gateway_tenant_shard_size: 0
    split_queries_by_interval: 0s
    query_sanitize_on_merge: true
    max_async_query_concurrency: 5
    compactor_blocks_retention_period: 0s
    compactor_split_and_merge_shards: 0
    compactor_split_and_merge_stage_size: 0
    compactor_split_groups: 1
    compactor_tenant_shard_size: 0
    compactor_partial_block_deletion_delay: 1d
    compactor_downsampler_enabled: true
    s3_sse_type: ""
    s3_sse_kms_key_id: ""
    s3_sse_kms_encryption_context: ""
    reject_older_than: 1h
    reject_newer_than: 10m
    write_path: segment-writer
    write_path_ingester_weight: 1
    write_path_segment_writer_weight: 0
    write_path_segment_writer_timeout: 5s
    write_path_compression: none
    async_ingest: false
    enable_query_backend: true
    enable_query_backend_from: auto
    query_tree_enabled: false
    retention_period: 31d
    adaptive_placement_tenant_shards: 0
    adaptive_placement_default_dataset_shards: 1
    adaptive_placement_load_balancing: dynamic
    adaptive_placement_min_dataset_shards: 1
    adaptive_placement_max_dataset_shards: 1024
    adaptive_placement_unit_size_bytes: 131072
    adaptive_placement_burst_window: 17m0s
    adaptive_placement_decay_window: 19m0s
    recording_rules: []
    max_recording_rules: 25
    symbolizer:
        enabled: false
        maxsymbolsizebytes: 536870912
segment_writer:
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 1s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    lifecycler:
        ring:
            kvstore:
                store: consul
                prefix: collectors/
                consul:
                    host: localhost:8500
                    acl_token: ""
                    http_client_timeout: 20s
                    consistent_reads: false
                    watch_rate_limit: 1
                    watch_burst_size: 1
                    cas_retry_delay: 1s
                etcd:
                    endpoints: []
                    dial_timeout: 10s
                    max_retries: 10
                    tls_enabled: false
                    tls_cert_path: ""
                    tls_key_path: ""
                    tls_ca_path: ""
                    tls_server_name: ""
                    tls_insecure_skip_verify: false
                    tls_cipher_suites: ""
                    tls_min_version: ""
                    username: ""
                    password: ""
                multi:
                    primary: ""
                    secondary: ""
                    mirror_enabled: false
                    mirror_timeout: 2s
            heartbeat_timeout: 1m0s
            replication_factor: 3
            zone_awareness_enabled: false
            excluded_zones: ""
        num_tokens: 4
        heartbeat_period: 5s
        heartbeat_timeout: 1m0s
        observe_period: 0s
        join_after: 0s
        min_ready_duration: 30s
        interface_names:
            - eth0
        enable_inet6: false
        final_sleep: 0s
        tokens_file_path: ""
        availability_zone: ""
        unregister_on_shutdown: false
        readiness_check_ring_health: true
        address: ""
        port: 0
        id: host
    segment_duration: 500ms
    upload-timeout: 2s
    upload-retry_max_retries: 3
    upload-retry_min_period: 50ms
    upload-retry_max_period: 500ms
    upload-hedge_upload_after: 500ms
    upload-hedge_rate_max: 2
    upload-hedge_rate_burst: 10
    metadata_dlq_enabled: true
    metadata_update_timeout: 2s
    bucket_health_check_enabled: true
    bucket_health_check_timeout: 10s
memberlist:
    node_name: ""
    randomize_node_name: true
    stream_timeout: 2s
    retransmit_factor: 4
    pull_push_interval: 30s
    gossip_interval: 200ms
    gossip_nodes: 3
    gossip_to_dead_nodes_time: 30s
    dead_node_reclaim_time: 0s
    compression_enabled: true
    notify_interval: 0s
    received_messages_queue_size: 1024
    processed_messages_queue_size: 1024
    compression_algorithm: lzw
    advertise_addr: ""
    advertise_port: 7946
    cluster_label: ""
    cluster_label_verification_disabled: false
    join_members: ""
    min_join_backoff: 1s
    max_join_backoff: 1m0s
    max_join_retries: 10
    abort_if_cluster_fast_join_fails: false
    abort_if_cluster_fast_join_fails_min_nodes: 1
    abort_if_cluster_join_fails: false
    rejoin_interval: 0s
    rejoin_seed_nodes: ""
    left_ingesters_timeout: 5m0s
    obsolete_entries_timeout: 30s
    leave_timeout: 20s
    broadcast_timeout_for_local_updates_on_shutdown: 10s
    message_history_buffer_bytes: 0
    watch_prefix_buffer_size: 128
    cas_retry_min_backoff: 0s
    cas_retry_max_backoff: 10s
    bind_addr: []
    bind_port: 7946
    packet_dial_timeout: 2s
    packet_write_timeout: 5s
    max_concurrent_writes: 3
    acquire_writer_timeout: 250ms
    tls_enabled: false
    tls_cert_path: ""
    tls_key_path: ""
    tls_ca_path: ""
    tls_server_name: ""
    tls_insecure_skip_verify: false
    tls_cipher_suites: ""
    tls_min_version: ""
    zone_aware_routing:
        enabled: false
        instance_availability_zone: ""
        role: member
    propagation_delay_tracker:
        enabled: false
        beacon_interval: 1m0s
        beacon_lifetime: 10m0s
        log_beacons_latency_longer_than: 0s
pyroscopedb:
    data_path: ./data
    max_block_duration: 1h0m0s
    row_group_target_size: 1342177280
    symbols_partition_label: ""
    min_free_disk_gb: 10
    min_disk_available_percentage: 0.05
    enforcement_interval: 5m0s
    disable_enforcement: false
tracing:
    enabled: true
    profiling_enabled: false
overrides_exporter:
    ring:
        kvstore:
            store: memberlist
            prefix: collectors/
            consul:
                host: localhost:8500
                acl_token: ""
                http_client_timeout: 20s
                consistent_reads: false
                watch_rate_limit: 1
                watch_burst_size: 1
                cas_retry_delay: 1s
            etcd:
                endpoints: []
                dial_timeout: 10s
                max_retries: 10
                tls_enabled: false
                tls_cert_path: ""
                tls_key_path: ""
                tls_ca_path: ""
                tls_server_name: ""
                tls_insecure_skip_verify: false
                tls_cipher_suites: ""
                tls_min_version: ""
                username: ""
                password: ""
            multi:
                primary: ""
                secondary: ""
                mirror_enabled: false
                mirror_timeout: 2s
        heartbeat_period: 15s
        heartbeat_timeout: 1m0s
        instance_id: host
        instance_interface_names:
            - eth0
        instance_port: 0
        instance_addr: ""
        instance_enable_ipv6: false
        wait_stability_min_duration: 0s
        wait_stability_max_duration: 5m0s
runtime_config:
    period: 10s
    file: ""
    http_client_timeout: 30s
    http_client_cluster_validation:
        label: ""
    http_client_disable_keep_alives: true
compaction_worker:
    job_capacity: 0
    job_poll_interval: 5s
    small_object_size_bytes: 8388608
    temp_dir: /tmp
    request_timeout: 5s
    cleanup_max_duration: 15s
    metrics_exporter:
        enabled: false
        rules_source:
            client_address: ""
        remote_write_address: ""
tenant_settings:
    recording_rules:
        enabled: false
storage:
    backend: filesystem
    s3:
        endpoint: ""
        region: ""
        bucket_name: ""
        secret_access_key: ""
        access_key_id: ""
        insecure: false
        signature_version: v4
        force_path_style: false
        bucket_lookup_type: auto
        native_aws_auth_enabled: false
        sse:
            type: ""
            kms_key_id: ""
            kms_encryption_context: ""
        http:
            idle_conn_timeout: 10m0s
            response_header_timeout: 2m0s
            insecure_skip_verify: false
            tls_handshake_timeout: 10s
            expect_continue_timeout: 1s
            max_idle_connections: 0
            max_idle_connections_per_host: 1000
            max_connections_per_host: 0
    gcs:
        bucket_name: ""
        service_account: ""
        http:
            idle_conn_timeout: 10m0s
            response_header_timeout: 2m0s
            insecure_skip_verify: false
            tls_handshake_timeout: 10s
            expect_continue_timeout: 1s
            max_idle_conns: 0
            max_idle_conns_per_host: 1000
            max_conns_per_host: 0
    azure:
        az_tenant_id: ""
        client_id: ""
        client_secret: ""
        account_name: ""
        account_key: ""
        connection_string: ""
        container_name: ""
        endpoint_suffix: ""
        max_retries: 3
        user_assigned_id: ""
    swift:
        auth_version: 0
        auth_url: ""
        username: ""
        user_domain_name: ""
        user_domain_id: ""
        user_id: ""
        password: ""
        domain_id: ""
        domain_name: ""
        project_id: ""
        project_name: ""
        project_domain_id: ""
        project_domain_name: ""
        region_name: ""
        container_name: ""
        max_retries: 3
        connect_timeout: 10s
        request_timeout: 5s
    cos:
        bucket: ""
        region: ""
        app_id: ""
        endpoint: ""
        secret_key: ""
        secret_id: ""
        http:
            idle_conn_timeout: 1m30s
            response_header_timeout: 2m0s
            insecure_skip_verify: false
            tls_handshake_timeout: 10s
            expect_continue_timeout: 1s
            max_idle_connections: 100
            max_idle_connections_per_host: 100
            max_connections_per_host: 0
    filesystem:
        dir: ./data/v2/shared
    prefix: ""
    storage_prefix: ""
self_profiling:
    mutex_profile_fraction: 5
    block_profile_rate: 5
analytics:
    reporting_enabled: true
show_banner: true
architecture_storage: v1-v2-dual
admin_server:
    mode: disabled
    http_listen_address: localhost
    http_listen_port: 4042
embedded_grafana:
    data_path: ./data/__embedded_grafana/
    listen_port: 4041
    pyroscope_url: http://localhost:4040
querier:
    pool_config:
        client_cleanup_period: 15s
        health_check_ingesters: true
        remote_timeout: 5s
    query_store_after: 4h0m0s
ingester:
    lifecycler:
        ring:
            kvstore:
                store: consul
                prefix: collectors/
                consul:
                    host: localhost:8500
                    acl_token: ""
                    http_client_timeout: 20s
                    consistent_reads: false
                    watch_rate_limit: 1
                    watch_burst_size: 1
                    cas_retry_delay: 1s
                etcd:
                    endpoints: []
                    dial_timeout: 10s
                    max_retries: 10
                    tls_enabled: false
                    tls_cert_path: ""
                    tls_key_path: ""
                    tls_ca_path: ""
                    tls_server_name: ""
                    tls_insecure_skip_verify: false
                    tls_cipher_suites: ""
                    tls_min_version: ""
                    username: ""
                    password: ""
                multi:
                    primary: ""
                    secondary: ""
                    mirror_enabled: false
                    mirror_timeout: 2s
            heartbeat_timeout: 1m0s
            replication_factor: 1
            zone_awareness_enabled: false
            excluded_zones: ""
        num_tokens: 128
        heartbeat_period: 5s
        heartbeat_timeout: 1m0s
        observe_period: 0s
        join_after: 0s
        min_ready_duration: 15s
        interface_names:
            - eth0
        enable_inet6: false
        final_sleep: 0s
        tokens_file_path: ""
        availability_zone: ""
        unregister_on_shutdown: true
        readiness_check_ring_health: true
        address: ""
        port: 0
        id: host
compactor:
    block_ranges:
        - 1h0m0s
        - 2h0m0s
        - 8h0m0s
    block_sync_concurrency: 8
    meta_sync_concurrency: 20
    data_dir: ./data-compactor
    compaction_interval: 30m0s
    compaction_retries: 3
    compaction_concurrency: 1
    first_level_compaction_wait_period: 25m0s
    cleanup_interval: 15m0s
    cleanup_concurrency: 20
    deletion_delay: 12h0m0s
    tenant_cleanup_delay: 0s
    max_compaction_time: 1h0m0s
    shutdown_timeout: 0s
    no_blocks_file_cleanup_enabled: false
    downsampler_enabled: false
    max_opening_blocks_concurrency: 16
    enabled_tenants: ""
    disabled_tenants: ""
    sharding_ring:
        kvstore:
            store: memberlist
            prefix: collectors/
            consul:
                host: localhost:8500
                acl_token: ""
                http_client_timeout: 20s
                consistent_reads: false
                watch_rate_limit: 1
                watch_burst_size: 1
                cas_retry_delay: 1s
            etcd:
                endpoints: []
                dial_timeout: 10s
                max_retries: 10
                tls_enabled: false
                tls_cert_path: ""
                tls_key_path: ""
                tls_ca_path: ""
                tls_server_name: ""
                tls_insecure_skip_verify: false
                tls_cipher_suites: ""
                tls_min_version: ""
                username: ""
                password: ""
            multi:
                primary: ""
                secondary: ""
                mirror_enabled: false
                mirror_timeout: 2s
        heartbeat_period: 15s
        heartbeat_timeout: 1m0s
        instance_id: host
        instance_interface_names:
            - eth0
        instance_port: 0
        instance_addr: ""
        instance_enable_ipv6: false
        wait_stability_min_duration: 0s
        wait_stability_max_duration: 5m0s
        wait_active_instance_timeout: 10m0s
    compaction_jobs_order: smallest-range-oldest-blocks-first
    compaction_split_by: fingerprint
store_gateway:
    sharding_ring:
        kvstore:
            store: memberlist
            prefix: collectors/
            consul:
                host: localhost:8500
                acl_token: ""
                http_client_timeout: 20s
                consistent_reads: false
                watch_rate_limit: 1
                watch_burst_size: 1
                cas_retry_delay: 1s
            etcd:
                endpoints: []
                dial_timeout: 10s
                max_retries: 10
                tls_enabled: false
                tls_cert_path: ""
                tls_key_path: ""
                tls_ca_path: ""
                tls_server_name: ""
                tls_insecure_skip_verify: false
                tls_cipher_suites: ""
                tls_min_version: ""
                username: ""
                password: ""
            multi:
                primary: ""
                secondary: ""
                mirror_enabled: false
                mirror_timeout: 2s
        heartbeat_period: 15s
        heartbeat_timeout: 1m0s
        instance_id: host
        instance_interface_names:
            - eth0
        instance_port: 0
        instance_addr: ""
        instance_enable_ipv6: false
        replication_factor: 1
        tokens_file_path: ""
        zone_awareness_enabled: false
        wait_stability_min_duration: 0s
        wait_stability_max_duration: 5m0s
        instance_availability_zone: ""
        unregister_on_shutdown: true
    bucket_store:
        sync_dir: ./data/pyroscope-sync/
        sync_interval: 15m0s
        tenant_sync_concurrency: 10
        ignore_blocks_within: 3h0m0s
        meta_sync_concurrency: 20
        ignore_deletion_mark_delay: 30m0s
query_scheduler:
    max_outstanding_requests_per_tenant: 100
    querier_forget_delay: 0s
    grpc_client_config:
        max_recv_msg_size: 104857600
        max_send_msg_size: 104857600
        grpc_compression: ""
        rate_limit: 0
        rate_limit_burst: 0
        backoff_on_ratelimits: false
        backoff_config:
            min_period: 100ms
            max_period: 10s
            max_retries: 10
        initial_stream_window_size: 63KiB1023B
        initial_connection_window_size: 63KiB1023B
        tls_enabled: false
        tls_cert_path: ""
        tls_key_path: ""
        tls_ca_path: ""
        tls_server_name: ""
        tls_insecure_skip_verify: false
        tls_cipher_suites: ""
        tls_min_version: ""
        connect_timeout: 5s
        connect_backoff_base_delay: 1s
        connect_backoff_max_delay: 5s
        keepalive_time: 20s
        keepalive_timeout: 10s
        cluster_validation:
            label: ""
    service_discovery_mode: ring
    ring:
        kvstore:
            store: memberlist
            prefix: collectors/
            consul:
                host: localhost:8500
                acl_token: ""
                http_client_timeout: 20s
                consistent_reads: false
                watch_rate_limit: 1
                watch_burst_size: 1
                cas_retry_delay: 1s
            etcd:
                endpoints: []
                dial_timeout: 10s
                max_retries: 10
                tls_enabled: false
                tls_cert_path: ""
                tls_key_path: ""
                tls_ca_path: ""
                tls_server_name: ""
                tls_insecure_skip_verify: false
                tls_cipher_suites: ""
                tls_min_version: ""
                username: ""
                password: ""
            multi:
                primary: ""
                secondary: ""
                mirror_enabled: false
                mirror_timeout: 2s
        heartbeat_period: 15s
        heartbeat_timeout: 1m0s
        instance_id: host
        instance_interface_names:
            - eth0
        instance_port: 0
        instance_addr: ""
        instance_enable_ipv6: false
    max_used_instances: 0
