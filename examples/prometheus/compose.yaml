# Prometheus with the metrics of all nodes, behind a password. See README.md.
name: monitoring

services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=30d
      - --storage.tsdb.retention.size=5GB
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
    volumes:
      - data:/prometheus
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9090/-/ready"]
      start_period: 5m # it replays its write-ahead log first
    deploy:
      labels:
        skep.api: discovery # a read-only API socket, which lists the nodes
        skep.https: ${PROMETHEUS_HOST:-prometheus.localhost}=9090
        skep.https.users: htpasswd
        skep.https.users.forward: "false"

configs:
  prometheus: {file: prometheus.yml}

secrets:
  htpasswd: {file: htpasswd.txt}

volumes:
  data:
