version: "3.9"
services:
  db:
    volumes: ["data:/data/"]
volumes:
  data: {}
