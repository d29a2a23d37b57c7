# A small shop: nginx, a web application, a migration and PostgreSQL. See README.md.
name: shop

services:
  proxy:
    image: ${NGINX_IMAGE:-nginx:1.28-alpine}
    ports: ["${SHOP_PORT:-8080}:80"]
    configs:
      - {source: nginx, target: /etc/nginx/nginx.conf}
    depends_on: [web]
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 2s}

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
      replicas: 2
      update_config: {order: start-first, monitor: 2s}
      rollback_config: {order: start-first, monitor: 2s}

  # Runs once for each release, before web is updated.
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
      update_config: {monitor: 2s}

# A config cannot change, so each release has its own.
configs:
  app:
    name: shop_app_${RELEASE:-1}
    file: app.py
  driver:
    name: shop_driver_${RELEASE:-1}
    file: postgres.py
  schema:
    name: shop_schema_${RELEASE:-1}
    file: schema.sql
  nginx:
    name: shop_nginx_${PROXY_RELEASE:-1}
    file: nginx.conf

# External, so that a deployment needs no passwords and still works after `skep secret rotate`.
secrets:
  shop_admin_password: {external: true}
  shop_db_password: {external: true}

volumes:
  data:
