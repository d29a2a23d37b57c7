# Settings of this machine's Skep daemon: the flags of `skep daemon`, each under its own name. What is
# commented out shows the default. Flags on the command line win.
#
# Is the file right?    skep daemon --validate
# Use it:               systemctl reload skep (some settings wait for a restart; the log names them)

# address or interface at which other nodes reach this one, for swarm init and join (default: the
# address of the default route)
#advertise-addr: ""

# role of client certificates: cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE; ROLE is admin, operator, viewer
# or none
#api-role: []

# directory for daily backups, which may be on another machine (default: backups in the data
# directory)
#backup-dir: ""

# number of daily backups to keep
#backup-keep: 7

# age public key that a manager encrypts a daily backup of the swarm to (repeatable; default: no
# daily backups)
#backup-key: []

# address of the node's own bridge, e.g. 172.30.0.1/16 (default: a free private one)
#bip: ""

# parent cgroup of the containers
#cgroup-parent: /skep

# socket of a running containerd to use (default: start the bundled one)
#containerd: ""

# directory for data that must survive a reboot: images, volumes, state of the swarm
#data-root: /var/lib/skep

# log at level debug, and serve profiles at /debug/pprof/
#debug: false

# range that networks of this node get their subnets from, e.g. base=172.30.0.0/16,size=24
# (repeatable; default: free private ones)
#default-address-pool: []

# option of networks that do not set it, DRIVER=KEY=VALUE, e.g.
# bridge=com.docker.network.bridge.host_binding_ipv4=127.0.0.1
#default-network-opt: []

# size of /dev/shm in containers that name none, e.g. 256m
#default-shm-size: 64m

# default ulimit of containers, NAME=SOFT[:HARD], e.g. nofile=1024:524288
#default-ulimit: []

# DNS server of containers that name none (repeatable; default: those of this machine)
#dns: []

# DNS option of containers that name none, e.g. timeout:2 (repeatable; default: those of this
# machine)
#dns-opt: []

# DNS search domain of containers that name none (repeatable; default: those of this machine)
#dns-search: []

# also answer at Docker's socket, /var/run/docker.sock, while Docker Engine is not installed
# (default: do not)
docker-socket: /var/run/docker.sock
#docker-socket: ""

# directory for runtime state, which may be lost at a reboot: sockets, pid files, mounts
#exec-root: /run/skep

# group with access to the API's unix sockets, which is root access to this machine (default: docker
# and skep, where they exist)
#group: ""

# where the API listens: unix:///PATH or tcp://HOST:PORT
#host: ["unix:///run/skep/skep.sock"]

# address that host-gateway stands for in --add-host and extra_hosts; one of IPv4 and one of IPv6
# (repeatable; default: the gateway of the network bridge)
#host-gateway-ip: []

# proxy for registries without TLS (default: HTTP_PROXY of the environment)
#http-proxy: ""

# proxy for registries with TLS (default: HTTPS_PROXY of the environment)
#https-proxy: ""

# let containers on the network bridge reach each other at ports that are not published
#icc: true

# give containers an init process that forwards signals and reaps processes, unless they say
# otherwise
#init: false

# registry, HOST[:PORT] or a network as CIDR, that may lack TLS or a valid certificate; registries
# on loopback always may
#insecure-registry: []

# address of this machine at which containers on the network bridge publish ports that name none
#ip: 0.0.0.0

# engine label, key=value, for constraints on engine.labels.key
#label: []

# address and port to listen on for other nodes, for swarm init and join
#listen-addr: 0.0.0.0:2377

# log driver of containers that name none: json-file, local, syslog, journald, fluentd, gelf or none
#log-driver: json-file

# format of the log: text or json
#log-format: text

# what to log: debug (everything), info, warn or error
#log-level: info

# option of containers that log by that driver, unless they set it, e.g. max-size=10m
#log-opt: []

# address to serve /metrics for Prometheus at, without encryption (default: none)
#metrics-addr: ""

# MTU of the network bridge, by which all containers reach other machines; 0 follows the default
# route of this machine, up to 1500
#mtu: 0

# enforce network policies by nftables alone, without the BPF program that makes them faster
#no-fast-path: false

# keep processes in containers from getting more rights, as by sudo, unless the container says
# otherwise
#no-new-privileges: false

# hosts, domains and networks that are reached without a proxy, with commas between (default:
# NO_PROXY of the environment)
#no-proxy: ""

# resource of this node that services reserve with --generic-resource: an amount, fpga=2, or a name,
# gpu=UUID
#node-generic-resource: []

# directory with a directory HOST[:PORT] for each registry that has its own CA (*.crt), client
# certificates (*.cert, *.key) or a hosts.toml
#registry-certs: ["/etc/skep/certs.d", "/etc/docker/certs.d"]

# URL that is asked for images of Docker Hub first, e.g. https://mirror.example
#registry-mirror: []

# remove images that came from a registry and that no container has used for this time, e.g. 168h; 0
# keeps all
#remove-unused-images: 0s

# OCI runtime: runc or crun (default: crun if it works on this machine, else runc)
#runtime: ""

# seccomp profile of containers that name none: a JSON file, builtin or unconfined
#seccomp-profile: builtin

# stop the tasks when the daemon stops (default: they keep running)
#stop-tasks: false

# serve tcp hosts with TLS
#tls: true

# file with the CA that signs the certificates of clients
#tlscacert: ""

# file with the server certificate for tcp hosts and --ui-addr
#tlscert: ""

# file with the private key of that certificate
#tlskey: ""

# require a client certificate at tcp hosts; if false, anyone who can connect has root access to
# this machine
#tlsverify: true

# address and port at which browsers see the swarm, for people with a link of skep ui link add; with
# TLS (default: none)
#ui-addr: ""

# where a manager that starts locked gets the unlock key: program exec:/PATH or socket unix:/PATH
# (default: nowhere)
#unlock-provider: ""
