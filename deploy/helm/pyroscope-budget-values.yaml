# Values for Pyroscope's Helm chart, in addition to one of the other files here. Leave them out for Pyroscope 2.2 to 2.4,
# which do not know the flag, and would not start.
pyroscope:
  extraArgs:
    # A worker's jobs wait while those that run are estimated at 64 MiB. The estimate counts compressed bytes, so this
    # suits a worker with 2 GiB: see docs/compaction.md.
    compaction-worker.job-byte-capacity: "67108864"
