# Like pyroscope-single-values.yaml, but in dual mode: queries also read the profiles that v1 has stored.
architecture:
  storage: {v1: true, v2: true}
pyroscope:
  extraArgs:
    # This overrides the chart's -target=all, which comes earlier among the arguments. The last five targets are those of v1.
    target: distributor,segment-writer,compaction-worker,query-frontend,query-backend,admin,tenant-settings,ad-hoc-profiles,ingester,compactor,query-scheduler,querier,store-gateway
    # Pyroscope's chart sets NAMESPACE_FQDN.
    metastore.address: kubernetes:///skerry.$(NAMESPACE_FQDN):9095
    # By default a worker has a slot for each core of its machine, whatever its memory. Eight slots suit 2 GiB: see
    # docs/compaction.md. A slot takes one job in each poll, so more frequent polls keep the throughput.
    compaction-worker.job-concurrency: "8"
    compaction-worker.job-poll-interval: 2s
