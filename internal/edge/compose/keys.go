package compose

// effect describes how `skep deploy` treats a key.
type effect string

const (
	// used keys become part of the specs sent to the swarm.
	used effect = "yes"
	// fixed keys support only one value, the container default. Other values are rejected.
	fixed effect = "only the default"
	// idle keys have no effect in a swarm and need no warning.
	idle effect = "no effect"
	// refused keys would change a service's behaviour, but are not supported.
	refused effect = "refused"
)

// rule defines how a set of compose file keys is handled.
type rule struct {
	at   string // the mapping that has the keys; a * stands for any name, and lists are not mentioned
	keys string // separated by spaces
	skep effect
	// why explains what to do instead, or how the key is honoured.
	why string
	// both is a key that has the same effect with `docker stack deploy`. Labels are not mentioned.
	both string
}

const (
	tasksMove = "tasks of two services may run on different nodes: share a network, or a volume with a driver that all nodes reach, " +
		"or put both programs into one image"
	ownAddress = "the swarm gives each task its own addresses, as a service may have many tasks: " +
		"remove the key, and have other services connect to the service's name"
	onlyWindows = "it applies only to Windows"
	noInit      = "make it a service of its own, and have this one wait: `depends_on: {NAME: {condition: service_completed_successfully}}`"
	noModels    = "a swarm runs no models: run one as a service"
)

// rules is the complete table, which check.go enforces. Tests compare it with the Compose specification, try each
// key with both tools, and write the results to docs/reference/compose-keys.md.
func rules() []rule {
	const (
		service = "services.*"
		deploy  = "services.*.deploy"
	)
	return []rule{
		{service, "image command entrypoint environment env_file labels hostname user working_dir read_only init tty stdin_open " +
			"stop_signal stop_grace_period healthcheck logging ports volumes configs secrets networks extra_hosts dns " +
			"dns_search cap_add cap_drop sysctls ulimits deploy label_file extends profiles memswap_limit " +
			"mem_swappiness dns_opt privileged devices device_cgroup_rules gpus cgroup cgroup_parent shm_size " +
			"security_opt domainname annotations cpuset cpu_shares cpu_period cpu_quota cpu_rt_period cpu_rt_runtime " +
			"oom_kill_disable blkio_config post_start pre_stop umask", used, "", ""},
		{service, "oom_score_adj", used, "", "`skep.oom-score-adj`"},
		{service, "group_add", used, "", "`skep.group-add`"},
		{service, "restart", used, "unless there is `deploy.restart_policy`", "`deploy.restart_policy`"},
		{service, "depends_on", used, "services are created in this order", ""},
		{service, "tmpfs", used, "", "`volumes` of `type: tmpfs`"},
		{service, "scale", used, "", "`deploy.replicas`"},
		{service, "platform", used, "", "`deploy.placement.constraints`"},
		{service, "cpus mem_limit pids_limit", used, "", "`deploy.resources.limits`"},
		{service, "mem_reservation", used, "", "`deploy.resources.reservations`"},
		{service, "pid", used, "but only `host`", ""},
		{service, "ipc", used, "but not of another service", ""},
		{service, "uts", used, "but only `host`", ""},
		{service, "network_mode", used, "but only `host`, `none` and `bridge`", "an external network named `host`"},
		{service, "links", used, "services in one network reach each other by name; another name becomes an alias", "`networks.NAME.aliases`"},
		{service, "use_api_socket", used, "but without your registry credentials: pass them as a secret", "`volumes`"},
		{service, "runtime", fixed, "`runc`", ""},
		{service, "userns_mode", used, "if it is `auto`; to opt out of a default or of `userns-remap`, set the label `skep.userns=host`", ""},
		{service, "isolation", fixed, "`default`", ""},
		{service, "pull_policy pull_refresh_after", used, "see [Updating images](../use/stacks.md#updating-images)", "`--resolve-image`"},
		{service, "build", used, "if the service names no image, or with `--build`", ""},
		{service, "container_name", used, "as an [alias](../use/stacks.md#names-of-new-services) of a new service", "`networks.NAME.aliases`"},
		{service, "expose", idle, "members of a network reach all ports of each other", ""},
		{service, "attach develop", idle, "they are for `docker compose up`", ""},
		{service, "external_links", refused, "put both services into one external network, where they reach each other by name", ""},
		{service, "volumes_from", refused, tasksMove, ""},
		{service, "mac_address", used, "in the host network, and for one task per node", ""},
		{service, "storage_opt", used, "but only `size`, on nodes with [quotas](../use/containers.md#disk-quotas)", ""},
		{service, "pre_start", refused, noInit, ""},
		{service, "provider", refused, "a swarm runs containers only", ""},
		{service, "models", refused, noModels, ""},
		{service, "credential_spec cpu_count cpu_percent", refused, onlyWindows, ""},

		{deploy, "mode replicas labels endpoint_mode update_config rollback_config restart_policy placement resources", used, "", ""},
		{deploy + ".update_config", "parallelism delay failure_action monitor max_failure_ratio order", used, "", ""},
		{deploy + ".rollback_config", "parallelism delay failure_action monitor max_failure_ratio order", used, "", ""},
		{deploy + ".restart_policy", "condition delay max_attempts window", used, "", ""},
		{deploy + ".placement", "constraints preferences max_replicas_per_node", used, "", ""},
		{deploy + ".placement.preferences", "spread", used, "", ""},
		{deploy + ".resources", "limits reservations", used, "", ""},
		{deploy + ".resources.limits", "cpus memory pids", used, "", ""},
		{deploy + ".resources.reservations", "cpus memory generic_resources", used, "", ""},
		{deploy + ".resources.reservations", "devices", used, "GPUs, and devices with `driver: cdi`", ""},

		{"services.*.healthcheck", "test interval timeout retries start_period start_interval disable", used, "", ""},
		{"services.*.logging", "driver options", used, "", ""},
		{"services.*.depends_on.*", "condition required", used, "", ""},
		{"services.*.depends_on.*", "restart", idle, "the name of a service always resolves to its current tasks", ""},
		{"services.*.env_file", "path required", used, "", ""},
		{"services.*.env_file", "format", used, "but only `raw`", ""},
		{"services.*.post_start", "command user privileged working_dir environment", used, "", ""},
		{"services.*.pre_stop", "command user privileged working_dir environment", used, "", ""},
		{"services.*.ports", "target published protocol mode name", used, "", ""},
		{"services.*.ports", "app_protocol", idle, "it is only informational", ""},
		{
			"services.*.ports", "host_ip", used,
			"the port is open at this address only. With `docker stack deploy`, `127.0.0.1:8080:80` is open at all addresses", "",
		},
		{"services.*.volumes", "type source target read_only consistency bind volume tmpfs image", used, "", ""},
		{"services.*.volumes.bind", "propagation recursive", used, "", ""},
		{"services.*.volumes.bind", "create_host_path", idle, "only `--copy-files` creates a missing directory", ""},
		{"services.*.volumes.bind", "selinux", used, "on nodes with `selinux-enabled`", "`skep.relabel`"},
		{"services.*.volumes.volume", "nocopy subpath labels", used, "", ""},
		{"services.*.volumes.tmpfs", "size mode", used, "", ""},
		{"services.*.volumes.image", "subpath", used, "", ""},
		{"services.*.configs", "source target uid gid mode", used, "", ""},
		{"services.*.secrets", "source target uid gid mode", used, "", ""},
		{"services.*.networks.*", "aliases driver_opts use_service_name_alias", used, "", ""},
		{
			"services.*.networks.*", "priority gw_priority", idle, "a task's outgoing traffic leaves through its node, regardless of its networks",
			"",
		},
		{"services.*.networks.*", "ipv4_address ipv6_address mac_address link_local_ips", refused, ownAddress, ""},
		{"services.*.networks.*", "interface_name", used, "", "`networks.NAME.driver_opts`: `com.docker.network.endpoint.ifname`"},

		{"networks.*", "driver", fixed, "`overlay`. `bridge` becomes `overlay`, with a note", ""},
		{"networks.*", "name driver_opts attachable internal external labels ipam", used, "", ""},
		{"networks.*", "enable_ipv4 enable_ipv6", used, "IPv4 is always on", ""},
		{"networks.*.ipam", "driver config", used, "", ""},
		{"networks.*.ipam", "options", refused, "the swarm's IPAM driver has no options", ""},
		{"networks.*.ipam.config", "subnet ip_range gateway aux_addresses", used, "", ""},
		{
			"volumes.*", "name driver driver_opts external labels", used,
			"a [local volume](volumes.md), unless `x-cluster-spec` makes it a cluster volume", "",
		},
		{"secrets.*", "name file external labels driver driver_opts template_driver environment", used, "", ""},
		{"configs.*", "name file external labels template_driver content environment", used, "", ""},

		{"", "services networks volumes secrets configs", used, "", ""},
		{"", "version", idle, "it is obsolete", ""},
		{"", "name include", used, "", ""},
		{"", "models", refused, noModels, ""},
		{"", "jobs", refused, "make it a service with `deploy.mode: replicated-job`", ""},
	}
}
