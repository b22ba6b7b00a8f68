# Three Skerry nodes in three zones, and a Pyroscope that uses them. To start them and check their health:
#
#   docker compose -f deploy/compose/compose.yaml up -d --build
#   docker compose -f deploy/compose/compose.yaml exec node-1 skerry doctor
#
# Pyroscope then serves http://localhost:4040. With --profile monitoring, Grafana serves http://localhost:3000, and Prometheus
# shows the alerts at http://localhost:9090/alerts.

x-node: &node
  image: skerry
  pull_policy: never
  command: [node, -config.file=/etc/skerry.yaml]
  restart: unless-stopped
  read_only: true
  stop_grace_period: 30s

services:
  node-1:
    <<: *node
    # Only this service builds the image, because concurrent builds of one tag can fail.
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    hostname: node-1
    environment: {ZONE: zone-1}
    volumes: ["./skerry.yaml:/etc/skerry.yaml:ro", "node-1:/data", "bucket:/bucket"]

  node-2:
    <<: *node
    hostname: node-2
    environment: {ZONE: zone-2}
    volumes: ["./skerry.yaml:/etc/skerry.yaml:ro", "node-2:/data", "bucket:/bucket"]

  node-3:
    <<: *node
    hostname: node-3
    environment: {ZONE: zone-3}
    volumes: ["./skerry.yaml:/etc/skerry.yaml:ro", "node-3:/data", "bucket:/bucket"]

  # Creates the cluster from the nodes. It changes nothing if the cluster already exists.
  init:
    image: skerry
    pull_policy: never
    command: [init, "-nodes=node-1:9097,node-2:9097,node-3:9097", -groups=4, -timeout=1m]
    restart: on-failure
    depends_on: [node-1, node-2, node-3]

  # All components of Pyroscope v2 except the metastore. A bucket with profiles of v1 needs dual mode: see docs/pyroscope.md.
  pyroscope:
    image: grafana/pyroscope:2.5.1
    command:
      - -architecture.storage=v2
      - -target=distributor,segment-writer,compaction-worker,query-frontend,query-backend
      - -metastore.address=node-1:9095,node-2:9095,node-3:9095
      - -compaction-worker.job-concurrency=8
      - -compaction-worker.job-byte-capacity=67108864 # Pyroscope 2.5 or later
      - -storage.backend=filesystem
      - -storage.filesystem.dir=/bucket
    user: "65534:65534" # the same user as Skerry, because both write to the bucket
    working_dir: /tmp
    tmpfs: [/tmp]
    volumes: ["bucket:/bucket"]
    ports: ["127.0.0.1:4040:4040"]
    restart: unless-stopped
    depends_on: [init]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090"]
    restart: unless-stopped

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/skerry-dashboards/skerry-overview.json
    volumes:
      - ./grafana-datasources.yaml:/etc/grafana/provisioning/datasources/skerry.yaml:ro
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/skerry.yaml:ro
      - ../monitoring/dashboards:/etc/skerry-dashboards:ro
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped
    depends_on: [prometheus]

volumes:
  prometheus:
  node-1:
  node-2:
  node-3:
  # A shared volume that stands in for S3. All services could use S3 instead.
  bucket:
