# One address on a LAN that moves to a node with a healthy HTTPS router. See README.md.
name: entry

services:
  keepalived:
    build: .
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW]
    environment:
      ADDRESS: ${ADDRESS:?set it to an unused IPv4 address of the LAN}
      VRRP_ID: ${VRRP_ID:-51}
      HEALTH_URL: http://127.0.0.1:${HTTP_PORT:-80}/.well-known/skep/health
    deploy:
      mode: global
      update_config: {delay: 5s} # a new task needs this long before it can take the address
      labels:
        skep.ready: curl --fail --silent --show-error --max-time 1.5 "$$HEALTH_URL"
