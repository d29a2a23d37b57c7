package daemonconfig

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/docker/go-units"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cli/conffile"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/platform/unlock"
)

// Default locations used by a daemon.
const (
	DefaultDataRoot = "/var/lib/skep"
	DefaultExecRoot = "/run/skep"
	DefaultHost     = "unix:///run/skep/skep.sock"
	// DefaultCgroupParent is the default parent cgroup of all containers.
	DefaultCgroupParent = "/skep"
)

// maxExecRoot leaves room for containerd's directory of shim sockets, whose path may
// have 42 characters.
const maxExecRoot = 42 - len("/c/s")

// Daemon is the configuration of one daemon, as set by its flags.
type Daemon struct {
	// DataRoot keeps what must survive a reboot, ExecRoot what need not.
	DataRoot, ExecRoot string
	// Hosts are where the API listens: unix://PATH or tcp://HOST:PORT.
	Hosts []string
	// Group has access to unix hosts; empty means docker and skep. DockerSocket is served as well, while no
	// Docker Engine is installed; empty is none.
	Group, DockerSocket string
	// TLSCert, TLSKey and TLSCACert protect tcp hosts, which need all three: clients must
	// show a certificate signed by the CA.
	TLSCert, TLSKey, TLSCACert string
	// TLS serves tcp hosts with TLS, and TLSVerify requires client certificates. Both are on by default.
	TLS, TLSVerify bool
	// Roles give roles to the certificates of clients: cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE.
	Roles []string
	// Containerd is the socket of a containerd to use; empty starts one of our own.
	Containerd string
	// Runtime is runc, crun or empty for the better one that works.
	Runtime string
	// AdvertiseAddr and ListenAddr are the defaults of swarm init and join.
	AdvertiseAddr, ListenAddr string
	// Labels are engine labels, each key=value.
	Labels []string
	// MetricsAddr is where /metrics is served, unencrypted; empty disables it.
	MetricsAddr string
	// LogLevel is debug, info, warn or error; LogFormat is text or json.
	LogLevel, LogFormat string
	// StopTasks stops the tasks when the daemon stops.
	StopTasks bool
	// UnlockProvider supplies the unlock key when a manager starts locked; empty means none.
	UnlockProvider string
	// BridgeIP is the address and prefix of the local bridge; empty chooses one.
	BridgeIP string
	// NoFastPath makes nftables filter all packets of closed networks.
	NoFastPath bool
	// DNS, DNSSearch and DNSOptions are the default DNS settings of containers, IP is the default address for published
	// ports, and Pools supply the subnets of node-local networks. NetworkDefaults parses them.
	DNS, DNSSearch, DNSOptions []string
	IP                         string
	Pools                      []string
	// MTU and ICC apply to the bridge network. NetworkOpts are the defaults of other networks, each DRIVER=KEY=VALUE.
	MTU         int
	ICC         bool
	NetworkOpts []string
	// HostGateways are the addresses that host-gateway resolves to; empty selects the default.
	HostGateways []string
	// CgroupParent is the parent cgroup of the containers.
	CgroupParent string
	// PluginDirs hold the sockets and spec files of legacy plugins.
	PluginDirs []string
	// Insecure are registries that may lack TLS or a valid certificate: hosts and networks.
	Insecure []string
	// Mirrors are URLs that are tried first for Docker Hub images.
	Mirrors []string
	// RegistryCerts are directories with a directory for each registry: its certificates, or a hosts.toml.
	RegistryCerts []string
	// HTTPProxy, HTTPSProxy and NoProxy replace the proxies of the environment, for registries.
	HTTPProxy, HTTPSProxy, NoProxy string
	// Ulimits are the defaults for containers, each NAME=SOFT[:HARD].
	Ulimits []string
	// Init runs an init process in containers by default.
	Init bool
	// NoNewPrivileges prevents container processes from gaining privileges by default.
	NoNewPrivileges bool
	// UserNSRemap runs containers in user namespaces by default: "default" or USER[:GROUP]. Empty does not.
	UserNSRemap string
	// SELinux gives containers SELinux labels.
	SELinux bool
	// SeccompProfile is the default seccomp profile: a file, "builtin" or "unconfined".
	SeccompProfile string
	// ShmSize is the default size of /dev/shm in containers.
	ShmSize string
	// LogDriver is the default log driver. LogOpts are the default options, each KEY=VALUE, of containers that use it.
	LogDriver string
	LogOpts   []string
	// AuditLogDriver forwards the audit log to a log server; empty disables that. AuditLogOpts are its options, each KEY=VALUE.
	AuditLogDriver string
	AuditLogOpts   []string
	// Generic are resources that services can reserve, each KIND=AMOUNT or KIND=NAME.
	Generic []string
	// LogRetention is how long the logs of removed tasks are kept; zero keeps none.
	LogRetention time.Duration
	// RemoveUnusedImages is how long a pulled image must be unused before it is removed; zero keeps all.
	RemoveUnusedImages time.Duration
	// ShareLayers lets the node exchange image layers directly with other nodes.
	ShareLayers bool
	// BackupKeys are the age public keys that a manager encrypts daily backups to; empty disables daily backups.
	BackupKeys []string
	// BackupDir is where they go, if not below DataRoot; BackupKeep is how many are kept.
	BackupDir  string
	BackupKeep int
	// Debug logs everything, and serves profiles.
	Debug bool
	// Config is the configuration file; empty for none.
	Config string
	// Unused lists the Docker settings in the file that have no effect on Skep, with the reason.
	Unused []string
	// UIAddr is where the web UI is served to users with a link; empty disables it.
	UIAddr string
	// BoundLog limits the size of standard error, a file that `skep up` opened.
	BoundLog bool

	// Reload reloads the configuration from the command line and the file.
	Reload func() (Daemon, error)

	set *pflag.FlagSet // the merged settings, for display and for comparison on reload
}

// BoundLogFlag is passed by `skep up` when nothing else rotates the log.
const BoundLogFlag = "bound-log"

// flags declares the daemon's flags on fs.
func (d *Daemon) flags(fs *pflag.FlagSet) {
	fs.StringVar(&d.DataRoot, "data-root", DefaultDataRoot,
		"directory for data that must survive a reboot: images, volumes, state of the swarm")
	fs.StringVar(&d.ExecRoot, "exec-root", DefaultExecRoot,
		"directory for runtime state, which may be lost at a reboot: sockets, pid files, mounts")
	fs.StringVar(&d.Containerd, "containerd", "", "socket of a running containerd to use (default: start the bundled one)")
	fs.StringVar(&d.Runtime, "runtime", "", "OCI runtime: runc or crun (default: crun if it works on this machine, else runc)")
	fs.StringVar(&d.AdvertiseAddr, "advertise-addr", "",
		"address or interface to advertise to other nodes, for swarm init and join (default: skep up chooses one)")
	fs.StringVar(&d.ListenAddr, "listen-addr", "0.0.0.0:2377", "address and port to listen on for other nodes, for swarm init and join")
	fs.StringArrayVar(&d.Labels, "label", nil, "engine label, key=value, for constraints on engine.labels.key (repeatable)")
	fs.StringArrayVar(&d.Generic, "node-generic-resource", nil,
		"resource of this node that services reserve with --generic-resource: an amount, fpga=2, or a name, gpu=UUID (repeatable)")
	fs.StringVar(&d.MetricsAddr, "metrics-addr", "", "address to serve /metrics for Prometheus at, without encryption (default: none)")
	fs.StringVar(&d.LogLevel, "log-level", "info", "log level: debug (everything), info, warn or error")
	fs.StringVar(&d.LogFormat, "log-format", "text", "format of the log: text or json")
	fs.BoolVar(&d.StopTasks, "stop-tasks", false, "stop the tasks when the daemon stops (default: they keep running)")
	fs.StringVar(&d.UnlockProvider, "unlock-provider", "",
		"provider of the unlock key for a manager that starts locked: program exec:/PATH or socket unix:/PATH (default: none)")
	fs.BoolVar(&d.NoFastPath, "no-fast-path", false, "enforce network policies with nftables only, without the BPF fast path")
	fs.StringVar(&d.BridgeIP, "bip", "", "address of the node's own bridge, e.g. 172.30.0.1/16 (default: a free private one)")
	d.networkFlags(fs)
	fs.StringVar(&d.CgroupParent, "cgroup-parent", DefaultCgroupParent, "parent cgroup of the containers")
	fs.StringArrayVar(&d.PluginDirs, "plugin-dir", defaultPluginDirs(),
		"directory with the sockets or spec files of legacy plugins (repeatable)")
	fs.StringArrayVar(&d.Insecure, "insecure-registry", nil,
		"registry (HOST[:PORT] or CIDR) allowed without TLS or a valid certificate; loopback registries are always allowed (repeatable)")
	fs.StringArrayVar(&d.Mirrors, "registry-mirror", nil,
		"URL of a mirror to try first for Docker Hub images, e.g. https://mirror.example (repeatable)")
	fs.StringArrayVar(&d.RegistryCerts, "registry-certs", []string{"/etc/skep/certs.d", "/etc/docker/certs.d"},
		"directory with a directory HOST[:PORT] for each registry that has its own CA (*.crt), client certificates (*.cert, "+
			"*.key) or a hosts.toml (repeatable)")
	fs.StringVar(&d.HTTPProxy, "http-proxy", "", "proxy for registries without TLS (default: HTTP_PROXY of the environment)")
	fs.StringVar(&d.HTTPSProxy, "https-proxy", "", "proxy for registries with TLS (default: HTTPS_PROXY of the environment)")
	fs.StringVar(&d.NoProxy, "no-proxy", "",
		"comma-separated hosts, domains and networks that bypass the proxy (default: NO_PROXY of the environment)")
	fs.StringArrayVar(&d.Ulimits, "default-ulimit", nil,
		"default ulimit of containers, NAME=SOFT[:HARD], e.g. nofile=1024:524288 (repeatable)")
	fs.BoolVar(&d.Init, "init", false, "run an init process in containers by default, to forward signals and reap processes")
	fs.StringVar(&d.SeccompProfile, "seccomp-profile", "builtin", "default seccomp profile of containers: a JSON file, builtin or unconfined")
	fs.BoolVar(&d.NoNewPrivileges, "no-new-privileges", false,
		"by default, prevent container processes from gaining privileges, e.g. through sudo")
	fs.StringVar(&d.UserNSRemap, "userns-remap", "",
		"run containers in user namespaces by default: default, or the USER[:GROUP] whose subordinate IDs they share (default: off)")
	fs.BoolVar(&d.SELinux, "selinux-enabled", false, "give containers SELinux labels, which separate them from the node and from each other")
	fs.StringVar(&d.ShmSize, "default-shm-size", "64m", "default size of /dev/shm in containers, e.g. 256m")
	fs.StringVar(&d.LogDriver, "log-driver", "json-file",
		"default log driver of containers: json-file, local, syslog, journald, fluentd, gelf, none, or a plugin")
	fs.StringArrayVar(&d.LogOpts, "log-opt", nil,
		"default option for containers that use the default log driver, e.g. max-size=10m (repeatable)")
	fs.DurationVar(&d.LogRetention, "log-retention", 7*24*time.Hour, "keep the logs of removed tasks for this long, e.g. 72h; 0 keeps none")
	fs.StringVar(&d.AuditLogDriver, "audit-log-driver", "",
		"log driver that the audit log is forwarded to: syslog, journald, fluentd or gelf (default: none)")
	fs.StringArrayVar(&d.AuditLogOpts, "audit-log-opt", nil,
		"option of the audit log's driver, as for --log-opt, e.g. syslog-address=tcp+tls://logs.example:6514 (repeatable)")
	fs.DurationVar(&d.RemoveUnusedImages, "remove-unused-images", 0,
		"remove pulled images that no container has used for this long, e.g. 168h; 0 keeps all")
	fs.BoolVar(&d.ShareLayers, "share-layers", true,
		"exchange image layers and moving volumes directly with other nodes, on the cluster management port")
	fs.StringArrayVar(&d.BackupKeys, "backup-key", nil,
		"age public key that a manager encrypts a daily backup of the swarm to (repeatable; default: no daily backups)")
	fs.StringVar(&d.BackupDir, "backup-dir", "",
		"directory for daily backups, which may be on another machine (default: backups in the data directory)")
	fs.IntVar(&d.BackupKeep, "backup-keep", 7, "number of daily backups to keep")
	fs.BoolVarP(&d.Debug, "debug", "D", false, "log at level debug, and serve profiles at /debug/pprof/")
	fs.StringVar(&d.Config, "config", DefaultConfig,
		"configuration file, which can set any flag by name; flags take precedence. Empty for none")
	fs.BoolVar(&d.BoundLog, BoundLogFlag, false, "limit the size of the log file that standard error is redirected to")
	_ = fs.MarkHidden(BoundLogFlag) // this and the following flags exist
	for _, name := range []string{"config", BoundLogFlag} {
		_ = fs.SetAnnotation(name, conffile.FlagOnly, []string{})
	}
	for _, name := range []string{"label", "node-generic-resource", "default-ulimit", "log-opt", "audit-log-opt"} {
		_ = fs.SetAnnotation(name, conffile.Pairs, []string{})
	}
	_ = fs.SetAnnotation("config", pathFlag, []string{})
}

// hostFlags declares the flags of a daemon's API.
func (d *Daemon) hostFlags(fs *pflag.FlagSet) {
	fs.StringArrayVarP(&d.Hosts, "host", "H", []string{DefaultHost}, "where the API listens: unix:///PATH or tcp://HOST:PORT (repeatable)")
	fs.StringVar(&d.Group, "group", "",
		"group with access to the API's unix sockets, which is root access to this machine (default: docker and skep, where they exist)")
	fs.StringVar(&d.DockerSocket, "docker-socket", "",
		"also listen on Docker's socket, /var/run/docker.sock, as long as Docker Engine is not installed (default: off)")
	fs.StringVar(&d.UIAddr, "ui-addr", "",
		"address and port to serve the web UI on, with TLS, for links from skep ui link add (default: none)")
	fs.StringVar(&d.TLSCert, "tlscert", "", "file with the server certificate for tcp hosts and --ui-addr")
	fs.StringVar(&d.TLSKey, "tlskey", "", "file with the private key of that certificate")
	fs.StringVar(&d.TLSCACert, "tlscacert", "", "file with the CA that signs the certificates of clients")
	fs.BoolVar(&d.TLS, "tls", true, "serve tcp hosts with TLS")
	fs.BoolVar(&d.TLSVerify, "tlsverify", true,
		"require a client certificate at tcp hosts; if false, anyone who can connect has root access to this machine")
	fs.StringArrayVar(&d.Roles, "api-role", nil,
		"role of client certificates: cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE; ROLE is admin, operator, viewer, auditor or none (repeatable)")
	_ = fs.SetAnnotation("docker-socket", conffile.Installed, []string{"/var/run/docker.sock"})
	for _, name := range []string{"tlscert", "tlskey", "tlscacert"} {
		_ = fs.SetAnnotation(name, pathFlag, []string{}) // they exist
	}
}

// CheckDirs rejects directories that a daemon cannot own exclusively.
func (d *Daemon) CheckDirs() error {
	for flag, dir := range map[string]string{"data-root": d.DataRoot, "exec-root": d.ExecRoot} {
		if !filepath.IsAbs(dir) {
			return settingError(flag, dir, "directory %q is not an absolute path", dir)
		}
		// `skep down` empties these directories, so they must be ours alone.
		clean := filepath.Clean(dir)
		if slices.Contains(systemDirs(), clean) {
			return settingError(flag, dir, "directory %q belongs to the system: choose one that only Skep uses, such as %s", dir,
				filepath.Join(clean, "skep"))
		}
		if isDockerDir(clean) {
			return settingError(flag, dir, "directory %q belongs to Docker Engine: choose one that only Skep uses, such as %s", dir, DefaultDataRoot)
		}
	}
	if len(d.ExecRoot) > maxExecRoot {
		return settingError("exec-root", d.ExecRoot,
			"--exec-root %s is longer than %d characters: the paths of containerd's sockets in it would be too long", d.ExecRoot, maxExecRoot)
	}
	return nil
}

// check validates the settings without inspecting the host.
func (d *Daemon) check() error {
	if err := d.CheckDirs(); err != nil {
		return err
	}
	if !d.TLS && d.TLSVerify && len(d.Hosts) > 0 {
		return settingError("tls", "false", "without TLS, clients cannot be verified: --tls=false also needs --tlsverify=false")
	}
	if d.DockerSocket != "" {
		if err := CheckHost("unix://" + d.DockerSocket); err != nil {
			return settingError("docker-socket", d.DockerSocket,
				"--docker-socket %q must be an absolute path of at most 107 characters", d.DockerSocket)
		}
	}
	for _, h := range d.Hosts {
		if err := CheckHost(h); err != nil {
			return &SettingError{Flag: "host", Value: h, Err: err}
		}
		if strings.HasPrefix(h, "tcp://") && (d.TLS || d.TLSVerify) && (d.TLSCert == "" || d.TLSKey == "" || d.TLSCACert == "" && d.TLSVerify) {
			return settingError("host", h,
				"anyone who can connect to %s would have root access to this machine: protect it with --tlscert, --tlskey and --tlscacert. "+
					"If that is intended, --tlsverify=false accepts clients without certificate, and --tls=false serves without TLS", h)
		}
	}
	if d.UIAddr != "" {
		if _, port, err := net.SplitHostPort(d.UIAddr); err != nil || port == "" {
			return settingError("ui-addr", d.UIAddr, "--ui-addr %q is not of the form ADDRESS:PORT, such as 0.0.0.0:8443", d.UIAddr)
		}
		if (d.TLSCert == "") != (d.TLSKey == "") {
			return settingError("ui-addr", d.UIAddr,
				"--ui-addr needs both --tlscert and --tlskey, or neither: then the swarm makes a certificate, which browsers warn about")
		}
	}
	switch d.Runtime {
	case "", "runc", "crun":
	default:
		return settingError("runtime", d.Runtime, "--runtime %q is neither runc nor crun", d.Runtime)
	}
	d.LogLevel = strings.ToLower(d.LogLevel)
	switch d.LogLevel {
	case "debug", "info", "warn", "error":
	default:
		return settingError("log-level", d.LogLevel, "--log-level %q must be debug, info, warn or error", d.LogLevel)
	}
	switch d.LogFormat {
	case "text", "json":
	default:
		return settingError("log-format", d.LogFormat, "--log-format %q must be text or json", d.LogFormat)
	}
	for _, l := range d.Labels {
		if key, _, ok := strings.Cut(l, "="); !ok || key == "" {
			return settingError("label", l, "--label %q is not of the form key=value", l)
		}
	}
	if _, err := d.GenericResources(); err != nil {
		return err
	}
	if _, err := d.DefaultUlimits(); err != nil {
		return err
	}
	if _, err := d.DefaultShmSize(); err != nil {
		return err
	}
	if _, err := d.NetworkDefaults(); err != nil {
		return err
	}
	if d.LogRetention < 0 {
		return settingError("log-retention", d.LogRetention.String(), "--log-retention %s is negative: use 0 to keep no logs", d.LogRetention)
	}
	if d.RemoveUnusedImages < 0 || d.RemoveUnusedImages > 0 && d.RemoveUnusedImages < time.Minute {
		return settingError("remove-unused-images", d.RemoveUnusedImages.String(),
			"--remove-unused-images %s is too short: it must be a minute or more, or 0 to keep all images", d.RemoveUnusedImages)
	}
	if d.UnlockProvider != "" {
		if _, err := unlock.Parse(d.UnlockProvider); err != nil {
			return &SettingError{Flag: "unlock-provider", Value: d.UnlockProvider, Err: err}
		}
	}
	for _, key := range d.BackupKeys {
		if _, err := age.ParseX25519Recipient(key); err != nil {
			return settingError("backup-key", key, "--backup-key %q is not an age public key: skep backup keygen makes one", key)
		}
	}
	if d.BackupDir != "" && !filepath.IsAbs(d.BackupDir) {
		return settingError("backup-dir", d.BackupDir, "--backup-dir %q must be an absolute path", d.BackupDir)
	}
	if d.BackupKeep < 1 {
		return settingError("backup-keep", strconv.Itoa(d.BackupKeep), "--backup-keep %d is too few: it must be 1 or more", d.BackupKeep)
	}
	if d.CgroupParent == "" || d.CgroupParent == "/" {
		return settingError("cgroup-parent", d.CgroupParent, "--cgroup-parent %q must name a cgroup below the root", d.CgroupParent)
	}
	if d.Containerd != "" {
		if _, err := os.Stat(strings.TrimPrefix(d.Containerd, "unix://")); err != nil {
			return settingError("containerd", d.Containerd, "use containerd: %w", err)
		}
	}
	return nil
}

// GenericResources returns Generic in the swarm's format.
func (d *Daemon) GenericResources() ([]*api.GenericResource, error) {
	list, bad, err := nodespec.ReadGenericResources(d.Generic)
	if err != nil {
		return nil, settingError("node-generic-resource", bad, "--node-generic-resource %q %w", bad, err)
	}
	return list, nil
}

// DefaultUlimits returns Ulimits in the format used for containers.
func (d *Daemon) DefaultUlimits() ([]*units.Ulimit, error) {
	var out []*units.Ulimit
	for _, text := range d.Ulimits {
		u, err := units.ParseUlimit(text)
		if err != nil {
			return nil, settingError("default-ulimit", text, "--default-ulimit %q is not of the form NAME=SOFT[:HARD]: %w", text, err)
		}
		out = append(out, u)
	}
	return out, nil
}

// DefaultShmSize returns the default size of /dev/shm in containers, in bytes.
func (d *Daemon) DefaultShmSize() (int64, error) {
	size, err := units.RAMInBytes(d.ShmSize)
	if err != nil || size <= 0 {
		return 0, settingError("default-shm-size", d.ShmSize, "--default-shm-size %q is not a size, such as 256m", d.ShmSize)
	}
	return size, nil
}

// isDockerDir reports whether a directory is one of Docker Engine's, by its name or by what is in it.
func isDockerDir(dir string) bool {
	return slices.Contains(strings.Fields("/var/lib/docker /var/lib/containerd /run/docker /var/run/docker /run/containerd /etc/docker"),
		dir) ||
		localfile.Exists(filepath.Join(dir, "network", "files", "local-kv.db"))
}

func systemDirs() []string {
	return strings.Fields("/ /bin /boot /dev /etc /home /lib /lib64 /media /mnt /opt /proc /root /run /sbin /srv /sys /tmp " +
		"/usr /usr/lib /usr/local " +
		"/var /var/cache /var/lib /var/log /var/run /var/tmp /run/user /etc/systemd")
}

// CheckHost accepts unix://PATH with an absolute path and tcp://HOST:PORT.
func CheckHost(host string) error {
	scheme, rest, ok := strings.Cut(host, "://")
	switch {
	case ok && scheme == "unix" && strings.HasPrefix(rest, "/"):
		if len(rest) > 107 {
			return fmt.Errorf("socket path %s is longer than the 107 characters that the kernel allows", rest)
		}
		return nil
	case ok && scheme == "tcp":
		if _, port, err := net.SplitHostPort(rest); err == nil && port != "" {
			return nil
		}
	}
	return fmt.Errorf("host %q is neither unix:///PATH nor tcp://HOST:PORT", host)
}

func defaultPluginDirs() []string {
	return []string{"/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"}
}

// CustomPluginDirs returns those of PluginDirs that are not Docker's.
func (d *Daemon) CustomPluginDirs() []string {
	return slices.DeleteFunc(slices.Clone(d.PluginDirs), func(dir string) bool { return slices.Contains(defaultPluginDirs(), dir) })
}
