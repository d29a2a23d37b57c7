# Overrides examples/webapp/compose.yaml: the application uses the stack pg instead of its own database.
x-client: &client
  networks: [default, pg]
  configs: [pg_service.conf]
  environment:
    PGSERVICEFILE: /pg_service.conf

services:
  web: *client
  worker: *client
  cleanup: *client
  migrate:
    <<: *client
    depends_on: !reset {}
  db: !reset null

configs:
  pg_service.conf: {file: pg_service.conf}

networks:
  pg: {external: true, name: pg_default}

secrets:
  db_admin_password: {name: pg_admin_password}

volumes:
  db: !reset null
