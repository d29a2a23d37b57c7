version: "3.9"
services:
  proxy:
    image: skep.test/app:1
    restart: unless-stopped
    entrypoint: [sh, /start.sh]
    ports: ["80:80"]
    volumes: ["./start.sh:/start.sh:ro"]
    networks: [web]
networks:
  web: {external: true}
