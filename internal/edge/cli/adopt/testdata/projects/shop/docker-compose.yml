# Each key is written in a way that versions of Docker or Compose may store differently.
version: "3.9"
services:
  db:
    image: skep.test/app:1
    restart: unless-stopped
    command: serve
    working_dir: /srv/db/
    user: "0"
    environment:
      PASSWORD: ${PASSWORD}
      EMPTY: ""
      UNSET:
      NUMBER: 1
    secrets: [password]
    tmpfs: [/scratch]
    volumes: ["dev:/data/", "./app.conf:/etc/app.conf:ro"]
    healthcheck: {test: [CMD, "true"], interval: 1s}
  app:
    image: skep.test/app:1
    restart: always
    container_name: shop-app
    entrypoint: /bin/testapp
    command: [serve]
    env_file: [app.env]
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    networks: [default, web]
    ports: ["127.0.0.1:8081:80", "8082-8083:82-83/udp", "84"]
    volumes:
      - {type: bind, source: ./uploads, target: /uploads}
      - {type: tmpfs, target: /cache}
  worker:
    image: skep.test/app:1
    restart: unless-stopped
    profiles: [all, workers]
    entrypoint: []
    command: sh -c 'exec testapp serve'
    environment: [DATABASE=db, "TEXT=two words"]
  migrate:
    image: skep.test/app:1
    restart: "no"
    entrypoint: [sh, -c, "echo migrated >>/uploads/runs"]
    volumes: ["./uploads:/uploads"]
  seed:
    image: skep.test/app:1
    restart: "no"
    profiles: [all, setup]
    entrypoint: [sh, -c, "echo seeded >>/uploads/runs"]
    volumes: ["./uploads:/uploads"]
  admin:
    image: skep.test/app:1
    restart: unless-stopped
    profiles: [all, workers]
    command: [serve]
    volumes: ["admin:/data"]
networks:
  web: {external: true}
secrets:
  password: {file: ./app.conf}
volumes:
  admin: {}
  dev: {}
