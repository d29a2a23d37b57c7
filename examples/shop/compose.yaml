# A small shop: a web application behind the HTTPS router, a migration and PostgreSQL. See README.md.
name: shop

services:
  web:
    image: ${PYTHON_IMAGE:-python:3.11-alpine}
    command: [python3, -u, /app/app.py]
    user: nobody
    environment:
      RELEASE: ${RELEASE:-1}
    configs:
      - {source: app, target: /app/app.py}
      - {source: driver, target: /app/postgres.py}
    secrets: [shop_db_password]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8000/health"]
      interval: 5s
      timeout: 5s
      start_period: 5m # a new task waits for the database
      start_interval: 500ms
    stop_grace_period: 15s
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      labels:
        skep.https: ${SHOP_HOST:-shop.localhost}=8000
      replicas: 2
      update_config: {order: start-first, monitor: 2s}
      rollback_config: {order: start-first, monitor: 2s}

  # Runs when the schema has changed, before web is updated.
  migrate:
    image: ${POSTGRES_IMAGE:-postgres:15-alpine}
    command:
      - sh
      - -ec
      - |
        export PGPASSWORD="$$(cat /run/secrets/shop_admin_password)"
        until pg_isready; do sleep 1; done
        exec psql --set ON_ERROR_STOP=1 --single-transaction --file /schema.sql
    environment: {PGHOST: db, PGUSER: postgres, PGDATABASE: shop}
    configs:
      - {source: schema, target: /schema.sql}
    secrets: [shop_admin_password, shop_db_password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      update_config: {monitor: 2s}

  db:
    image: ${POSTGRES_IMAGE:-postgres:15-alpine}
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/shop_admin_password
    secrets: [shop_admin_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      # Over TCP: while the image initializes a new volume, a temporary server answers on the Unix socket.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 5s
      timeout: 5s
      retries: 6
      start_period: 10m # crash recovery must be able to finish
      start_interval: 1s
    stop_signal: SIGINT # fast shutdown; after SIGTERM, PostgreSQL waits for its clients to disconnect
    stop_grace_period: 2m
    deploy:
      labels:
        skep.stay: "true" # run only on the node that holds the volume
        skep.secret.no-restart: shop_admin_password # it is read only when the volume is initialized
      update_config: {monitor: 2s}

# A changed file becomes a new version, and the services that use it are updated.
configs:
  app: {file: app.py}
  driver: {file: postgres.py}
  schema: {file: schema.sql}

# External, so that a deployment needs no passwords.
secrets:
  shop_admin_password: {external: true}
  shop_db_password: {external: true}

volumes:
  data:
