# PostgreSQL with automatic failover: two servers and a monitor, each on its own node. See README.md.
name: pg

x-common: &common
  build: .
  init: true
  secrets: [admin_password, cluster_password]
  environment:
    MONITOR_URL: postgres://autoctl_node@monitor:5432/pg_auto_failover?sslmode=require&connect_timeout=5&keepalives_idle=5&keepalives_interval=2&tcp_user_timeout=10000

x-server: &server
  <<: *common
  command: [start, server]
  shm_size: 256m
  stop_grace_period: 2m

x-placement: &placement
  constraints: [node.role == manager]

# A readiness probe instead of a health check: pg_autoctl stops PostgreSQL on purpose, and must not be killed for it.
x-labels: &labels
  skep.stay: "true"
  skep.ready: tcp://:5432 # a command could time out on a busy primary, and cut its clients off

# Both servers dump the primary, so backups continue while either is down.
x-backup: &backup
  skep.backup.dump: timeout 6h pg_dump --format custom --compress 0 service=primary
  skep.backup.test: pg_restore --file /dev/null /backup/dump

# The dependencies make a release replace one service at a time.
services:
  monitor:
    <<: *common
    command: [start, monitor]
    hostname: monitor
    secrets: [cluster_password]
    volumes: ["monitor:/var/lib/postgresql"]
    deploy:
      placement: *placement
      labels: *labels

  db1:
    <<: *server
    hostname: db1
    volumes: ["db1:/var/lib/postgresql"]
    depends_on:
      monitor: {condition: service_healthy}
    deploy:
      placement: *placement
      labels:
        <<: [*labels, *backup]
        skep.apart: monitor
        skep.backup: "0 3 * * *"

  db2:
    <<: *server
    hostname: db2
    volumes: ["db2:/var/lib/postgresql"]
    depends_on:
      db1: {condition: service_healthy}
    deploy:
      placement: *placement
      labels:
        <<: [*labels, *backup]
        skep.apart: monitor, db1
        skep.backup: "0 15 * * *"

  # On every manager, so that it can report the loss of any.
  check:
    <<: *common
    command: [check]
    depends_on:
      db2: {condition: service_healthy}
    deploy:
      mode: global
      placement: *placement
      update_config: {parallelism: 0}
      labels:
        skep.ready: cat /tmp/problem && test ! -s /tmp/problem

secrets:
  admin_password: {external: true, name: "${COMPOSE_PROJECT_NAME}_admin_password"} # of the role postgres
  cluster_password: {external: true, name: "${COMPOSE_PROJECT_NAME}_cluster_password"} # for replication and the monitor

volumes:
  monitor:
  db1:
  db2:
