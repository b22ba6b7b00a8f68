global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
- job_name: skerry
  static_configs:
  - targets: ["node-1:9096", "node-2:9096", "node-3:9096"]
