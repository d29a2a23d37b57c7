# A web application with a worker, a migration, a nightly job, PostgreSQL and uploads. See README.md.
name: webapp

x-app: &app
  build: .
  secrets: [db_login]
  volumes: ["uploads:/uploads"]
  depends_on:
    migrate: {condition: service_completed_successfully}

x-release: &release
  order: start-first
  failure_action: rollback
  monitor: 5s

services:
  web:
    <<: *app
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/health')"]
      interval: 5s
      timeout: 5s
      start_period: 1m
      start_interval: 1s
    deploy:
      replicas: 2
      labels:
        skep.https: ${APP_HOST:-${COMPOSE_PROJECT_NAME}.localhost}=8000
        skep.rollback: stack # if its release fails, the worker returns to the previous one too
      update_config: *release
      rollback_config: {order: start-first}

  worker:
    <<: *app
    command: [python3, tasks.py, work]
    init: true
    deploy:
      labels:
        skep.rollback: stack
      update_config: *release

  cleanup:
    <<: *app
    command: [python3, tasks.py, clean]
    deploy:
      mode: replicated-job
      labels:
        skep.schedule: "30 3 * * *"

  # Runs for each release, before the others are updated.
  migrate:
    build: .
    command: [python3, tasks.py, migrate]
    secrets: [db_admin_password, db_login]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job

  db:
    image: postgres:${POSTGRES_VERSION:-15}
    pull_policy: missing
    environment:
      POSTGRES_DB: app
      POSTGRES_PASSWORD_FILE: /run/secrets/db_admin_password
    secrets: [db_admin_password]
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 5s
      timeout: 5s
      retries: 6
      start_period: 10m # crash recovery must be able to finish
      start_interval: 1s
    stop_signal: SIGINT
    stop_grace_period: 2m
    deploy:
      labels:
        skep.stay: "true"
        skep.secret.no-restart: db_admin_password

secrets:
  db_admin_password: {external: true, name: "${COMPOSE_PROJECT_NAME}_db_admin_password"}
  db_login: {external: true, name: "${COMPOSE_PROJECT_NAME}_db_login"} # ROLE:PASSWORD

volumes:
  uploads:
    labels: {skep.copies: shared} # all replicas and the worker see the same files
  db:
    name: ${COMPOSE_PROJECT_NAME}_db${POSTGRES_VERSION:-15} # a major version cannot read the files of another
