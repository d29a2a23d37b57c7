# A small use of each key of compose files, below the mapping that has the key: * stands for any name. What is given for
# a key of a service belongs to the service a, which stands beside b; the rest, and what has the key services, is merged
# into the file.
services.*:
  image: {image: y}
  command: {command: serve}
  entrypoint: {entrypoint: [/serve]}
  environment: {environment: {A: b}}
  env_file: {env_file: file}
  labels: {labels: {a: b}}
  hostname: {hostname: h}
  user: {user: "1"}
  working_dir: {working_dir: /w}
  read_only: {read_only: true}
  init: {init: true}
  tty: {tty: true}
  stdin_open: {stdin_open: true}
  stop_signal: {stop_signal: SIGINT}
  stop_grace_period: {stop_grace_period: 3s}
  healthcheck: {healthcheck: {test: [CMD, x]}}
  logging: {logging: {driver: local}}
  ports: {ports: ["8080:80"]}
  volumes: {volumes: ["/x:/x"]}
  configs: {configs: [c]}
  secrets: {secrets: [s]}
  networks: {networks: [n]}
  extra_hosts: {extra_hosts: ["h:10.0.0.9"]}
  dns: {dns: 10.0.0.9}
  dns_search: {dns_search: example.org}
  cap_add: {cap_add: [NET_ADMIN]}
  cap_drop: {cap_drop: [CHOWN]}
  sysctls: {sysctls: {net.core.somaxconn: 9}}
  ulimits: {ulimits: {nofile: 99}}
  oom_score_adj: {oom_score_adj: 9}
  deploy: {deploy: {replicas: 2}}
  restart: {restart: on-failure}
  depends_on: {depends_on: [b]}
  tmpfs: {tmpfs: /x}
  label_file: {label_file: file}
  extends: {extends: {file: other.yaml, service: other}}
  profiles: {profiles: [p]}
  scale: {scale: 2}
  platform: {platform: linux/amd64}
  cpus: {cpus: 1}
  mem_limit: {mem_limit: 9m}
  pids_limit: {pids_limit: 9}
  mem_reservation: {mem_reservation: 9m}
  memswap_limit: {mem_limit: 9m, memswap_limit: 10m}
  mem_swappiness: {mem_swappiness: 9}
  dns_opt: {dns_opt: [rotate]}
  group_add: {group_add: [video]}
  privileged: {privileged: true}
  devices: {devices: [/dev/null]}
  device_cgroup_rules: {device_cgroup_rules: ["c 1:3 mr"]}
  gpus: {gpus: all}
  pid: {pid: host}
  ipc: {ipc: host}
  uts: {uts: host}
  cgroup: {cgroup: host}
  cgroup_parent: {cgroup_parent: /x}
  shm_size: {shm_size: 9m}
  security_opt: {security_opt: [systempaths=unconfined]}
  domainname: {domainname: example.org}
  annotations: {annotations: {a: b}}
  cpuset: {cpuset: "0"}
  cpu_shares: {cpu_shares: 9}
  cpu_period: {cpu_period: 9000}
  cpu_quota: {cpu_quota: 9000}
  cpu_rt_period: {cpu_rt_period: 9000}
  cpu_rt_runtime: {cpu_rt_runtime: 9000}
  oom_kill_disable: {oom_kill_disable: true}
  blkio_config:
    blkio_config:
      weight: 90
      weight_device: [{path: /dev/sda, weight: 90}]
      device_read_bps: &rate [{path: /dev/sda, rate: 9000}]
      device_write_bps: *rate
      device_read_iops: *rate
      device_write_iops: *rate
  network_mode: {network_mode: host}
  links: {links: ["b:c"]}
  runtime: {runtime: runc}
  userns_mode: {userns_mode: auto}
  isolation: {isolation: default}
  pull_policy: {pull_policy: always}
  pull_refresh_after: {pull_policy: refresh, pull_refresh_after: 9h}
  build: {build: .}
  container_name: {container_name: xy}
  expose: {expose: ["80"]}
  attach: {attach: false}
  develop: {develop: {watch: [{path: ., action: rebuild}]}}
  external_links: {external_links: [x]}
  volumes_from: {volumes_from: [b]}
  mac_address: {mac_address: "02:11:22:33:44:55"}
  storage_opt: {storage_opt: {size: 9g}}
  post_start: {post_start: [{command: x}]}
  pre_stop: {pre_stop: [{command: x}]}
  pre_start: {pre_start: [{command: x}]}
  provider: {provider: {type: x}}
  models: {services: {a: {models: [m]}}, models: {m: {model: x}}}
  use_api_socket: {use_api_socket: true}
  umask: {umask: "022"}
  credential_spec: {credential_spec: {file: x}}
  cpu_count: {cpu_count: 1}
  cpu_percent: {cpu_percent: 9}
services.*.deploy:
  mode: {deploy: {mode: global}}
  replicas: {deploy: {replicas: 2}}
  labels: {deploy: {labels: {a: b}}}
  endpoint_mode: {deploy: {endpoint_mode: dnsrr}}
  update_config: {deploy: {update_config: {parallelism: 2}}}
  rollback_config: {deploy: {rollback_config: {parallelism: 2}}}
  restart_policy: {deploy: {restart_policy: {condition: none}}}
  placement: {deploy: {placement: {max_replicas_per_node: 1}}}
  resources: {deploy: {resources: {limits: {memory: 9m}}}}
services.*.deploy.update_config: &update
  parallelism: {deploy: {update_config: {parallelism: 2}, rollback_config: {parallelism: 2}}}
  delay: {deploy: {update_config: {delay: 2s}, rollback_config: {delay: 2s}}}
  failure_action: {deploy: {update_config: {failure_action: continue}, rollback_config: {failure_action: continue}}}
  monitor: {deploy: {update_config: {monitor: 2s}, rollback_config: {monitor: 2s}}}
  max_failure_ratio: {deploy: {update_config: {max_failure_ratio: 0.2}, rollback_config: {max_failure_ratio: 0.2}}}
  order: {deploy: {update_config: {order: start-first}, rollback_config: {order: start-first}}}
services.*.deploy.rollback_config: *update
services.*.deploy.restart_policy:
  condition: {deploy: {restart_policy: {condition: none}}}
  delay: {deploy: {restart_policy: {delay: 2s}}}
  max_attempts: {deploy: {restart_policy: {max_attempts: 2}}}
  window: {deploy: {restart_policy: {window: 2s}}}
services.*.deploy.placement:
  constraints: {deploy: {placement: {constraints: [node.role==worker]}}}
  preferences: {deploy: {placement: {preferences: [{spread: node.labels.rack}]}}}
  max_replicas_per_node: {deploy: {placement: {max_replicas_per_node: 1}}}
services.*.deploy.placement.preferences:
  spread: {deploy: {placement: {preferences: [{spread: node.labels.rack}]}}}
services.*.deploy.resources:
  limits: {deploy: {resources: {limits: {memory: 9m}}}}
  reservations: {deploy: {resources: {reservations: {memory: 9m}}}}
services.*.deploy.resources.limits:
  cpus: {deploy: {resources: {limits: {cpus: "0.5"}}}}
  memory: {deploy: {resources: {limits: {memory: 9m}}}}
  pids: {deploy: {resources: {limits: {pids: 9}}}}
services.*.deploy.resources.reservations:
  cpus: {deploy: {resources: {reservations: {cpus: "0.5"}}}}
  memory: {deploy: {resources: {reservations: {memory: 9m}}}}
  generic_resources: {deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: ssd, value: 1}}]}}}}
  devices: {deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 1}, {capabilities: [x], driver: cdi, device_ids: [example.org/class=name]}]}}}}
services.*.healthcheck:
  test: {healthcheck: {test: [CMD, x]}}
  interval: {healthcheck: {test: [CMD, x], interval: 2s}}
  timeout: {healthcheck: {test: [CMD, x], timeout: 2s}}
  retries: {healthcheck: {test: [CMD, x], retries: 2}}
  start_period: {healthcheck: {test: [CMD, x], start_period: 2s}}
  start_interval: {healthcheck: {test: [CMD, x], start_interval: 2s}}
  disable: {healthcheck: {disable: true}}
services.*.logging:
  driver: {logging: {driver: local}}
  options: {logging: {driver: local, options: {max-size: 9m}}}
services.*.depends_on.*:
  condition: {depends_on: {b: {condition: service_completed_successfully}}}
  required: {services: {a: {depends_on: {c: {condition: service_started, required: false}}}, c: {image: x, profiles: [p]}}}
  restart: {depends_on: {b: {condition: service_started, restart: true}}}
services.*.env_file:
  path: {env_file: [{path: file}]}
  required: {env_file: [{path: none, required: false}]}
  format: {env_file: [{path: quoted, format: raw}]}
services.*.post_start: &hook
  command: {post_start: [{command: x}], pre_stop: [{command: x}]}
  user: {post_start: [{command: x, user: y}], pre_stop: [{command: x, user: y}]}
  privileged: {post_start: [{command: x, privileged: true}], pre_stop: [{command: x, privileged: true}]}
  working_dir: {post_start: [{command: x, working_dir: /y}], pre_stop: [{command: x, working_dir: /y}]}
  environment: {post_start: [{command: x, environment: [A=b]}], pre_stop: [{command: x, environment: [A=b]}]}
services.*.pre_stop: *hook
services.*.ports:
  target: {ports: [{target: 80}]}
  published: {ports: [{target: 80, published: 8080}]}
  protocol: {ports: [{target: 80, protocol: udp}]}
  mode: {ports: [{target: 80, mode: host}]}
  name: {ports: [{target: 80, name: x}]}
  app_protocol: {ports: [{target: 80, app_protocol: http}]}
  host_ip: {ports: [{target: 80, published: 8080, host_ip: 127.0.0.1}]}
services.*.volumes:
  type: {volumes: [{type: bind, source: /x, target: /x}]}
  source: {volumes: [{type: volume, source: v, target: /x}]}
  target: {volumes: [{type: volume, source: v, target: /x}]}
  read_only: {volumes: [{type: volume, source: v, target: /x, read_only: true}]}
  consistency: {volumes: [{type: volume, source: v, target: /x, consistency: cached}]}
  bind: {volumes: [{type: bind, source: /x, target: /x, bind: {propagation: rshared}}]}
  volume: {volumes: [{type: volume, source: v, target: /x, volume: {nocopy: true}}]}
  tmpfs: {volumes: [{type: tmpfs, target: /x, tmpfs: {size: 9000000}}]}
  image: {volumes: [{type: image, source: x, target: /x, image: {subpath: y}}]}
services.*.volumes.bind:
  propagation: {volumes: [{type: bind, source: /x, target: /x, bind: {propagation: rshared}}]}
  recursive: {volumes: [{type: bind, source: /x, target: /x, bind: {recursive: disabled}}]}
  create_host_path: {volumes: [{type: bind, source: /x, target: /x, bind: {create_host_path: true}}]}
  selinux: {volumes: [{type: bind, source: /x, target: /x, bind: {selinux: z}}]}
services.*.volumes.volume:
  nocopy: {volumes: [{type: volume, source: v, target: /x, volume: {nocopy: true}}]}
  subpath: {volumes: [{type: volume, source: v, target: /x, volume: {subpath: y}}]}
  labels: {volumes: [{type: volume, target: /x, volume: {labels: {a: b}}}]}
services.*.volumes.tmpfs:
  size: {volumes: [{type: tmpfs, target: /x, tmpfs: {size: 9000000}}]}
  mode: {volumes: [{type: tmpfs, target: /x, tmpfs: {mode: 0o700}}]}
services.*.volumes.image:
  subpath: {volumes: [{type: image, source: x, target: /x, image: {subpath: y}}]}
services.*.configs: &given
  source: {configs: [{source: c, target: /x}], secrets: [{source: s, target: x}]}
  target: {configs: [{source: c, target: /x}], secrets: [{source: s, target: x}]}
  uid: {configs: [{source: c, uid: "9"}], secrets: [{source: s, uid: "9"}]}
  gid: {configs: [{source: c, gid: "9"}], secrets: [{source: s, gid: "9"}]}
  mode: {configs: [{source: c, mode: 0o400}], secrets: [{source: s, mode: 0o400}]}
services.*.secrets: *given
services.*.networks.*:
  aliases: {networks: {n: {aliases: [x]}}}
  driver_opts: {networks: {n: {driver_opts: {a: b}}}}
  use_service_name_alias: {networks: {n: {use_service_name_alias: false}}}
  priority: {networks: {n: {priority: 9}}}
  gw_priority: {networks: {n: {gw_priority: 9}}}
  ipv4_address: {networks: {n: {ipv4_address: 10.0.0.9}}}
  ipv6_address: {networks: {n: {ipv6_address: "fd00::9"}}}
  mac_address: {networks: {n: {mac_address: "02:42:ac:11:00:02"}}}
  link_local_ips: {networks: {n: {link_local_ips: [169.254.0.9]}}}
  interface_name: {networks: {n: {interface_name: x}}}
networks.*:
  name: {networks: {default: {name: x}}}
  driver: {networks: {default: {driver: overlay}}}
  driver_opts: {networks: {default: {driver_opts: {a: b}}}}
  attachable: {networks: {default: {attachable: true}}}
  internal: {networks: {default: {internal: true}}}
  external: {networks: {default: {external: true, name: x}}}
  labels: {networks: {default: {labels: {a: b}}}}
  ipam: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16}]}}}}
  enable_ipv4: {networks: {default: {enable_ipv4: true}}}
  enable_ipv6: {networks: {default: {enable_ipv6: true}}}
networks.*.ipam:
  driver: {networks: {default: {ipam: {driver: acme}}}}
  config: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16}]}}}}
  options: {networks: {default: {ipam: {options: {a: b}}}}}
networks.*.ipam.config:
  subnet: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16}]}}}}
  ip_range: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16, ip_range: 10.0.0.0/24}]}}}}
  gateway: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16, gateway: 10.0.0.1}]}}}}
  aux_addresses: {networks: {default: {ipam: {config: [{subnet: 10.0.0.0/16, aux_addresses: {a: 10.0.0.2}}]}}}}
volumes.*:
  name: {services: {a: {volumes: [{type: volume, source: v, target: /v}]}}, volumes: {v: {name: x}}}
  driver: {services: {a: {volumes: [{type: volume, source: v, target: /v}]}}, volumes: {v: {driver: acme}}}
  driver_opts: {services: {a: {volumes: [{type: volume, source: v, target: /v}]}}, volumes: {v: {driver_opts: {type: tmpfs, device: tmpfs}}}}
  external: {services: {a: {volumes: [{type: volume, source: v, target: /v}]}}, volumes: {v: {external: true}}}
  labels: {services: {a: {volumes: [{type: volume, source: v, target: /v}]}}, volumes: {v: {labels: {a: b}}}}
secrets.*:
  name: {secrets: {s: {name: x}}}
  file: {secrets: {s: {file: other}}}
  external: {secrets: {x: {external: true}}}
  labels: {secrets: {s: {labels: {a: b}}}}
  driver: {secrets: {x: {driver: acme}}}
  driver_opts: {secrets: {x: {driver: acme, driver_opts: {a: b}}}}
  template_driver: {secrets: {s: {template_driver: golang}}}
  environment: {secrets: {x: {environment: GIVEN}}}
configs.*:
  name: {configs: {c: {name: x}}}
  file: {configs: {c: {file: other}}}
  external: {configs: {x: {external: true}}}
  labels: {configs: {c: {labels: {a: b}}}}
  template_driver: {configs: {c: {template_driver: golang}}}
  content: {configs: {x: {content: y}}}
  environment: {configs: {x: {environment: GIVEN}}}
"":
  services: {services: {c: {image: x}}}
  networks: {services: {a: {networks: [x]}}, networks: {x: {}}}
  volumes: {services: {a: {volumes: [{type: volume, source: x, target: /x}]}}, volumes: {x: {}}}
  secrets: {services: {a: {secrets: [s]}}, secrets: {s: {file: file}}}
  configs: {services: {a: {configs: [c]}}, configs: {c: {file: file}}}
  version: {version: "3"}
  name: {name: x}
  include: {include: [other.yaml]}
  models: {models: {m: {model: x}}}
  jobs: {jobs: {x: {image: x, triggers: {manual: true}}}}
