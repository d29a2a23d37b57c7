# Settings of this machine's Skep daemon: the flags of `skep daemon`, each under its own name. What is
# commented out shows the default. Flags on the command line win.
#
# Is the file right?    skep daemon --validate
# Use it:               systemctl reload skep (some settings wait for a restart; the log names them)

# address or interface to advertise to other nodes, for swarm init and join (default: skep up
# chooses one)
#advertise-addr: ""

# role of client certificates: cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE; ROLE is admin, operator,
# viewer, auditor or none
#api-role: []

# log driver that the audit log is forwarded to: syslog, journald, fluentd or gelf (default: none)
#audit-log-driver: ""

# option of the audit log's driver, as for --log-opt, e.g.
# syslog-address=tcp+tls://logs.example:6514
#audit-log-opt: []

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

# address pool for the subnets of node-local networks, e.g. base=172.30.0.0/16,size=24 (repeatable;
# default: free private ranges)
#default-address-pool: []

# default network option, DRIVER=KEY=VALUE, e.g.
# bridge=com.docker.network.bridge.host_binding_ipv4=127.0.0.1
#default-network-opt: []

# default size of /dev/shm in containers, e.g. 256m
#default-shm-size: 64m

# default ulimit of containers, NAME=SOFT[:HARD], e.g. nofile=1024:524288
#default-ulimit: []

# default DNS server of containers (repeatable; default: those of this host)
#dns: []

# default DNS option of containers, e.g. timeout:2 (repeatable; default: those of this host)
#dns-opt: []

# default DNS search domain of containers (repeatable; default: those of this host)
#dns-search: []

# also listen on Docker's socket, /var/run/docker.sock, as long as Docker Engine is not installed
# (default: off)
docker-socket: /var/run/docker.sock
#docker-socket: ""

# directory for runtime state, which may be lost at a reboot: sockets, pid files, mounts
#exec-root: /run/skep

# group with access to the API's unix sockets, which is root access to this machine (default: docker
# and skep, where they exist)
#group: ""

# where the API listens: unix:///PATH or tcp://HOST:PORT
#host: ["unix:///run/skep/skep.sock"]

# address that host-gateway resolves to in --add-host and extra_hosts; one IPv4 and one IPv6
# (repeatable; default: the gateway of the bridge network)
#host-gateway-ip: []

# proxy for registries without TLS (default: HTTP_PROXY of the environment)
#http-proxy: ""

# proxy for registries with TLS (default: HTTPS_PROXY of the environment)
#https-proxy: ""

# allow containers on the bridge network to reach each other on unpublished ports
#icc: true

# run an init process in containers by default, to forward signals and reap processes
#init: false

# registry (HOST[:PORT] or CIDR) allowed without TLS or a valid certificate; loopback registries are
# always allowed
#insecure-registry: []

# default host address for ports published by containers on the bridge network
#ip: 0.0.0.0

# engine label, key=value, for constraints on engine.labels.key
#label: []

# address and port to listen on for other nodes, for swarm init and join
#listen-addr: 0.0.0.0:2377

# default log driver of containers: json-file, local, syslog, journald, fluentd, gelf, none, or a
# plugin
#log-driver: json-file

# format of the log: text or json
#log-format: text

# log level: debug (everything), info, warn or error
#log-level: info

# default option for containers that use the default log driver, e.g. max-size=10m
#log-opt: []

# keep the logs of removed tasks for this long, e.g. 72h; 0 keeps none
#log-retention: 168h0m0s

# address to serve /metrics for Prometheus at, without encryption (default: none)
#metrics-addr: ""

# MTU of the bridge network, through which all containers reach other hosts; 0 follows the host's
# default route, up to 1500
#mtu: 0

# enforce network policies with nftables only, without the BPF fast path
#no-fast-path: false

# by default, prevent container processes from gaining privileges, e.g. through sudo
#no-new-privileges: false

# comma-separated hosts, domains and networks that bypass the proxy (default: NO_PROXY of the
# environment)
#no-proxy: ""

# resource of this node that services reserve with --generic-resource: an amount, fpga=2, or a name,
# gpu=UUID
#node-generic-resource: []

# directory with the sockets or spec files of legacy plugins
#plugin-dir: ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"]

# directory with a directory HOST[:PORT] for each registry that has its own CA (*.crt), client
# certificates (*.cert, *.key) or a hosts.toml
#registry-certs: ["/etc/skep/certs.d", "/etc/docker/certs.d"]

# URL of a mirror to try first for Docker Hub images, e.g. https://mirror.example
#registry-mirror: []

# remove pulled images that no container has used for this long, e.g. 168h; 0 keeps all
#remove-unused-images: 0s

# OCI runtime: runc or crun (default: crun if it works on this machine, else runc)
#runtime: ""

# default seccomp profile of containers: a JSON file, builtin or unconfined
#seccomp-profile: builtin

# give containers SELinux labels, which separate them from the node and from each other
#selinux-enabled: false

# exchange image layers and moving volumes directly with other nodes, on the cluster management port
#share-layers: true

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

# address and port to serve the web UI on, with TLS, for links from skep ui link add (default: none)
#ui-addr: ""

# provider of the unlock key for a manager that starts locked: program exec:/PATH or socket
# unix:/PATH (default: none)
#unlock-provider: ""

# run containers in user namespaces by default: default, or the USER[:GROUP] whose subordinate IDs
# they share (default: off)
#userns-remap: ""
