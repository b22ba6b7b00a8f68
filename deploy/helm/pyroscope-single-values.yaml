# Values for Pyroscope's Helm chart in its default mode, a single binary: it uses Skerry, and runs no metastore of its own.
# This assumes that both releases are in one namespace, and that Skerry's release is named skerry.
# Pyroscope and Skerry need the same bucket, so the chart's default of a local folder does not do.
# If v1 has stored profiles, use pyroscope-single-dual-values.yaml instead: these targets cannot read them.
pyroscope:
  extraArgs:
    # This overrides the chart's -target=all, which comes earlier among the arguments.
    target: distributor,segment-writer,compaction-worker,query-frontend,query-backend,admin,tenant-settings,ad-hoc-profiles
    # Pyroscope's chart sets NAMESPACE_FQDN.
    metastore.address: kubernetes:///skerry.$(NAMESPACE_FQDN):9095
    # By default a worker has a slot for each core of its machine, whatever its memory. Eight slots suit 2 GiB: see
    # docs/compaction.md. A slot takes one job in each poll, so more frequent polls keep the throughput.
    compaction-worker.job-concurrency: "8"
    compaction-worker.job-poll-interval: 2s
