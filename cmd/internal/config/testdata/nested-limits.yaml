# The limits of Pyroscope that are empty by default, with values that it accepts.
limits:
  ingestion_limit:
    period_type: day
    period_limit_mb: 512
    limit_reset_time: 1800000000
    limit_reached: false
    sampling: {num_requests: 10, period: 2h}
    usage_groups: {retention: {period_limit_mb: 64, limit_reached: false}}
  distributor_sampling: {usage_groups: {checkout: {probability: 0.5}}}
  distributor_usage_groups: {checkout: '{service_name="checkout",zone="us-east-1d"}'}
  ingestion_relabeling_rules: [{action: keep, source_labels: [zone], regex: us-east-1d}]
  sample_type_relabeling_rules: [{action: drop, source_labels: [__type__], regex: alloc_objects}]
  profile_dump: {active_until: 2020-01-01T00:00:00Z, probability: 0.1, selector: '{zone="us-east-1d"}'}
  # Only up to 2.4.
  symbolizer: {enabled: true}
