# The policy of a Skep swarm. Preview changes with "skep policy plan FILE", and make them with "skep policy apply FILE".
# "skep policy schema" prints the JSON Schema. A section that is left out stays as it is.
version: 1
teams:
  - name: europe
    stacks: [shop_eu]
  - name: shop
    stacks: [pay, shop]
    budget:
      cpus: 4.5
      memory: 8g
      tasks: 50
      ports: 0
      volumes: 5
      networks: 3
      secrets: 20
      warn: true
    nodes:
      - node.role==worker
    task-limits:
      cpus: 0.25
      memory: 256m
      pids: 200
    secret-drivers: [vault]
users:
  - name: anna
    role: operator
    teams: [shop]
  - name: audit
    role: auditor
  - name: bert
    role: viewer
    teams: [europe]
    stacks: [blog]
allow:
  - devices
admission:
  - rule: no-privileged
    except: [monitoring, 'team:europe']
  - rule: no-root
    stacks: [blog]
    warn: true
  - rule: restricted-labels
    team: shop
    values:
      - traefik.**
      - traefik.http.routers.shop-*.rule=Host(`*.shop.example`)
limits:
  - stack: blog
    memory: 1500m
    secrets: 2
defaults:
  - options: [no-new-privileges]
  - options: [read-only]
    warn: true
  - options: [cap-drop=MKNOD, cap-drop=NET_RAW]
    stack: blog
  - options: [read-only]
    team: shop
trust:
  - images: docker.io/library/*
    unsigned: true
  - images: registry.example/shop/*
    team: shop
    keys:
      - name: ci.pub
        pem: |
          -----BEGIN PUBLIC KEY-----
          MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEFNuXkFSTLgBLnd3imH2wbe+IDUlp
          a5UkBROJI/iF9jqb1vxGKJFx44CW8Cha++k+L52iBEIyt1xXvcWgB6yJWw==
          -----END PUBLIC KEY-----
closed-networks:
  - network: blog_db
  - new: true
  - team: shop
egress:
  - rule: not cloud-credentials
  - rule: 198.51.100.0/24:443
    team: shop
    warn: true
hosts:
  - host: blog.example.com
    stack: blog
  - host: '*.shop.example.com'
    team: shop
    new-per-week: 20
grants:
  - stack: preview
    backups: shop
  - stack: shop
    default-capabilities: true
  - stack: shop
    mount: /srv/Media
  - stack: shop
    mount: /srv/media:ro
  - stack: shop
    network: proxy
  - stack: shop
    volume: uploads
