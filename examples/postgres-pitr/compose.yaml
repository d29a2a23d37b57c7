# PostgreSQL, and an archive on another server from which it can be recovered to any moment. See README.md.
name: pitr

x-skep:
  files:
    ./pg_hba.conf: copy
    ./scripts: copy

services:
  db:
    image: postgres:17
    command: [postgres, -c, hba_file=/etc/pg_hba.conf]
    environment:
      POSTGRES_DB: app
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes:
      - db:/var/lib/postgresql/data
      - ./pg_hba.conf:/etc/pg_hba.conf:ro
    healthcheck:
      test: pg_isready --host 127.0.0.1
      start_period: 10m
    deploy:
      labels:
        skep.secret.env: POSTGRES_PASSWORD

  archive:
    image: postgres:17
    user: postgres
    init: true
    command: [sh, /scripts/archive.sh]
    environment:
      PGPASSWORD: ${DB_PASSWORD:?}
    volumes:
      - archive:/var/lib/postgresql/data # the directory that the image gives to its user
      - ./scripts:/scripts:ro
    healthcheck:
      test: ls /var/lib/postgresql/data/*/base-* # there is something to recover from
      start_period: 6h
    depends_on:
      db: {condition: service_healthy}
    deploy:
      labels:
        skep.apart: db
        skep.secret.env: PGPASSWORD

volumes:
  db:
  archive:
