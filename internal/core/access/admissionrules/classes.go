package admissionrules

import (
	"slices"
	"strings"
)

// This file classifies everything that an operator can write. Whatever it does not list requires an admin, and
// TestClasses reports it. When you add a field, a label or an option, add it here.

// Class says why an operator may, or may not, use a setting.
type Class int

const (
	// Unclassified settings require an admin.
	Unclassified Class = iota
	// Harmless settings affect only the object that has them.
	Harmless
	// Own settings name or take something that teams share. Admission limits them to the team's own resources, by its
	// scope and by package claims.
	Own
	// Counted settings are counted in the budget, by package quotas.
	Counted
	// AdminOnly settings require an admin, with all values or with some. HostAccess, adminOnly and NetworkNeedsAdmin decide.
	AdminOnly
)

// table lists names by class, separated by white space. A word that ends in a colon qualifies the rest of its line.
type table map[Class]string

// classes maps names to classes.
type classes map[string]Class

func (t table) parse(prefix string) classes {
	parsed := classes{}
	for class, text := range t {
		for line := range strings.Lines(text) {
			qualifier := prefix
			for word := range strings.FieldsSeq(line) {
				if name, ok := strings.CutSuffix(word, ":"); ok {
					qualifier = prefix + name + "."
				} else {
					parsed[qualifier+word] = class
				}
			}
		}
	}
	return parsed
}

// allows reports whether an operator may use a setting with any value.
func (c classes) allows(name string) bool {
	return slices.Contains([]Class{Harmless, Own, Counted}, c[name])
}

// fieldClasses classifies the fields of the specs of services, networks, secrets and configs, by message. The fields that
// are nested in an AdminOnly one have no entries.
func fieldClasses() classes {
	return table{
		Harmless: `
			ServiceSpec: annotations task update rollback endpoint
			Annotations: indices
			IndexEntry: key val
			UpdateConfig: parallelism delay failure_action monitor max_failure_ratio order
			NetworkAttachmentConfig: driver_attachment_opts
			EndpointSpec: mode
			PortConfig: name target_port
			TaskSpec: container restart placement log_driver force_update resource_references
			ResourceRequirements: swap_bytes memory_swappiness
			Resources: generic
			GenericResource: named_resource_spec discrete_resource_spec
			NamedGenericResource: kind value
			DiscreteGenericResource: kind value
			RestartPolicy: condition delay max_attempts window
			Placement: constraints preferences platforms max_replicas
			PlacementPreference: spread
			SpreadOver: spread_descriptor
			Platform: architecture os
			ResourceReference: resource_id resource_type
			ContainerSpec: command args env dir user groups init tty open_stdin read_only stop_signal stop_grace_period
			ContainerSpec: pull_options hosts dns_config healthcheck isolation pidsLimit sysctls capability_drop
			ContainerSpec.PullOptions: registry_auth
			ContainerSpec.DNSConfig: nameservers search options
			SecretReference: file
			ConfigReference: file runtime
			FileTarget: name uid gid mode
			HealthConfig: test interval timeout retries start_period start_interval
			Mount: target readonly consistency volume_options tmpfs_options
			Mount.VolumeOptions: nocopy subpath
			Mount.TmpfsOptions: size_bytes mode options
			NetworkSpec: annotations ipv6_enabled internal attachable ipam
			IPAMOptions: driver configs
			IPAMConfig: family range gateway reserved
			SecretSpec: annotations data templating
			ConfigSpec: annotations data templating
			Driver: name options`,
		Own: `
			ServiceSpec: networks
			Annotations: name labels
			NetworkAttachmentConfig: aliases addresses
			PortConfig: protocol published_port publish_mode
			TaskSpec: networks
			ContainerSpec: image labels hostname secrets configs mounts
			SecretReference: secret_id secret_name
			ConfigReference: config_id config_name
			Mount: source
			Mount.VolumeOptions: labels
			NetworkSpec: ingress
			IPAMConfig: subnet
			SecretSpec: driver`,
		Counted: `
			ServiceSpec: replicated global replicated_job global_job
			ReplicatedService: replicas
			ReplicatedJob: max_concurrent total_completions
			EndpointSpec: ports
			TaskSpec: resources
			ResourceRequirements: limits reservations
			Resources: nano_cpus memory_bytes`,
		AdminOnly: `
			NetworkAttachmentConfig: target
			TaskSpec: attachment generic
			ContainerSpec: privileges capability_add oom_score_adj ulimits
			Mount: type bind_options
			Mount.VolumeOptions: driver_config
			NetworkSpec: driver_config network`,
	}.parse("docker.swarmkit.v1.")
}

// labelClasses classifies the labels that Skep interprets on services, containers, networks, secrets and configs.
func labelClasses() classes {
	return table{
		Harmless: `
			stay move fence run-once notify min-ready rebalance canary rollback follow deploy-defaults relabel mesh.source closed reach
			import import.stopped import.socket import.trial adopted adopted.image
			backup backup.zone backup.to backup.keep backup.mode backup.dump backup.test backup.include backup.exclude
			backup.before-deploy backup.test-interval
			standby standby.pause kept-files
			schedule schedule.zone schedule.overlap schedule.late schedule.timeout
			https.backend https.strip https.allow https.allow.paths https.users.paths https.users.forward https.users.preflight
			https.on-errors https.timeout
			https: auth.headers auth.paths header. compress sticky rate-limit rate-limit.paths download-pause
			blkio-weight blkio-weight-device cpu-shares cpuset-cpus cpuset-mems device-read-bps device-read-iops device-write-bps
			device-write-iops domainname group-add ready ready.host shm-size storage-opt umask csi.driver
			backup.before backup.after secret.env secret.no-restart secret.version secret.variable secret.rotated
			config.version files files.source run.attach`,
		Own: `
			with apart api api.stacks run mac-address publish.address egress outward no-default
			https https.redirect https.users https.certificate https.auth https.auth-server https.auth-server.cookies
			secret.former config.former removed`,
		Counted: `scale cpu-period cpu-quota`,
		AdminOnly: `
			shared privileged post-start pre-stop device device-cgroup-rule gpus pid ipc uts cgroupns cgroup-parent csi userns
			security-opt annotation oom-kill-disable oom-score-adj cpu-rt-period cpu-rt-runtime host-dirs`,
	}.parse("skep.")
}

// networkOptionClasses classifies the driver options of networks.
func networkOptionClasses() classes {
	return table{
		Harmless: `
			encrypted skep.encryption
			com.docker.network: driver.mtu enable_ipv4 enable_ipv6 container_iface_prefix
			com.docker.network.bridge: enable_icc enable_ip_masquerade host_binding_ipv4`,
		Own:       `skep.encryption.port com.docker.network.driver.overlay.vxlanid_list`,
		AdminOnly: `com.docker.network.bridge.name`,
	}.parse("")
}

// logOptionClasses classifies the options of log drivers. Those for admins make a node's daemon connect to an address or
// read a file, or leave the node without a copy of the log.
func logOptionClasses() classes {
	return table{
		Harmless: `
			max-size max-file compress cache-max-size cache-max-file cache-compress mode max-buffer-size
			labels labels-regex env env-regex tag syslog-facility syslog-format
			fluentd-async fluentd-async-connect fluentd-async-reconnect-interval fluentd-buffer-limit fluentd-retry-wait
			fluentd-max-retries fluentd-sub-second-precision fluentd-request-ack fluentd-write-timeout fluentd-read-timeout
			gelf-compression-type gelf-compression-level gelf-tcp-max-reconnect gelf-tcp-reconnect-delay`,
		AdminOnly: `
			cache-disabled fluentd-address gelf-address
			syslog-address syslog-tls-ca-cert syslog-tls-cert syslog-tls-key syslog-tls-skip-verify`,
	}.parse("")
}

// ulimitClasses classifies resource limits. Those for admins let a process take the CPU from all others of its node.
func ulimitClasses() classes {
	return table{
		Harmless:  `as core cpu data fsize locks memlock msgqueue nofile nproc rss rttime sigpending stack`,
		AdminOnly: `nice rtprio`,
	}.parse("")
}

// LogOptionClass returns the class of an option of a log driver.
func LogOptionClass(name string) Class { return logOptionClasses()[name] }
