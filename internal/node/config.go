package node

import (
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/load"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// Config holds a daemon's settings and dependencies.
type Config struct {
	// DataRoot holds the state that must survive a reboot, ExecRoot the state that need not. Required.
	DataRoot, ExecRoot string
	// PrivatePaths are further files and directories of the daemon, which must not be granted to a stack. Some may be "".
	PrivatePaths []string
	// Hosts are where the API listens: unix://PATH or tcp://HOST:PORT.
	Hosts []string
	// Group is the name or number of the group that may use the API's unix sockets. Empty means the groups docker and
	// skep, if they exist.
	Group string
	// DockerSocket serves the API too; nil for none.
	DockerSocket *server.DockerSocket
	// Executable is the skep program, which parses compose files uploaded to the web UI in a sandboxed subprocess.
	Executable string
	// Listeners also serve the API, unencrypted: the caller must control access to them. The daemon
	// closes them.
	Listeners []net.Listener
	// Network connects the nodes of the swarm; nil is TCP.
	Network wire.Network
	// TLSCert and TLSKey protect tcp hosts; with TLSCACert, clients must show a certificate
	// signed by it.
	TLSCert, TLSKey, TLSCACert string
	// AnyClient lets clients without a certificate use tcp hosts, and Clear serves these
	// without TLS. Either gives root access on this host to any client that can connect.
	AnyClient, Clear bool
	// Roles map the certificates of API clients to roles: cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE.
	Roles []string
	// AdvertiseAddr and ListenAddr are the defaults of swarm init and join.
	AdvertiseAddr, ListenAddr string
	// Labels are engine labels, key=value.
	Labels []string
	// Generic are the node's user-defined resources that services can reserve.
	Generic []*api.GenericResource
	// Abilities returns engine labels that describe this node's capabilities and are reported only to
	// the managers. Nil means none. AbilitiesChanged receives a value when the labels change.
	Abilities        func() []string
	AbilitiesChanged <-chan struct{}
	// Machine holds the host checks; nil for none.
	Machine *checks.List
	// Crash is the last start that followed no clean stop; zero if there was none.
	Crash nodespec.Incident
	// MetricsAddr serves /metrics over plain HTTP; empty disables it.
	MetricsAddr string
	// UIAddr serves the web UI over TLS, with TLSCert if it is set; empty disables it.
	UIAddr string
	// AuditLog is the log driver that the audit log is forwarded to, with its options; an empty Type disables forwarding.
	AuditLog container.LogConfig
	// UnlockProvider supplies the unlock key when this manager starts locked. It is the text form
	// of an unlock.Provider; empty means none.
	UnlockProvider string
	// Backups configures a manager's daily backups.
	Backups recovery.BackupConfig
	// Ready is called once the API is being served. Stopping is called when the daemon begins to stop containers, with
	// the longest time that this may take. Both may be nil.
	Ready    func()
	Stopping func(atMost time.Duration)
	// ShareLayers lets the node download image layers from other nodes, and serve its own on the swarm port.
	ShareLayers bool
	// LogRetention is how long the logs of removed tasks are kept; zero keeps none.
	LogRetention time.Duration
	// GitImage provides the image of git jobs. It may be nil.
	GitImage agent.GitImage
	// StopTasks stops all containers when the daemon stops.
	StopTasks bool
	Debug     bool
	// Registries are the engine's registry settings, as the API reports them.
	Registries dockerapi.Registries
	// Clock returns the time used for records, reports and certificate validation; nil means
	// time.Now. Timers do not use it.
	Clock func() time.Time
	// Hostname is this node's name; required.
	Hostname string
	// Version, Commit and BuildTime describe the program. Version is a semantic version.
	Version, Commit, BuildTime string
	// Level is the highest feature level that this node supports as a manager; zero means feature.LevelNewest. Any other
	// value makes it behave like another version of Skep.
	Level feature.Level
	// Engine runs the containers. Required.
	Engine runtime.Engine
	// Plugins finds the node's plugins. PluginsChanged receives a value when one starts or stops, and ManagedPlugins
	// installs them; both may be nil.
	Plugins        plugin.Finder
	PluginsChanged <-chan struct{}
	ManagedPlugins runtime.Plugins
	// Networks programs the swarm's networks; nil for a node without them.
	Networks agent.Networks
	// Gossip announces this node's networks to Docker Engines in the swarm; nil disables it.
	Gossip Gossip
	// Attachments connects standalone containers to swarm networks; nil for a node without
	// standalone containers.
	Attachments *agent.Attachments
	// Leases stops fenced tasks when the managers are unreachable, even while the daemon is down;
	// nil disables it.
	Leases agent.Leases
	// Router is the HTTPS router; nil for a node without one.
	Router agent.Router
	// History is the usage history, which the daemon fills and writes. It is nil for a node without usage metrics.
	History *usagelog.Log
	// CPUSeconds and Memory measure the tasks of an Engine whose containers have no cgroups, as in a simulation. They may
	// be nil.
	CPUSeconds load.CPUSource
	Memory     agent.MemorySource
	// Bridges manages node-local networks; nil for a node without any.
	Bridges runtime.Bridges
	// Reload receives a value to request a configuration reload, which Reread performs. Without
	// Reread, only the API's certificates are reloaded. Both may be nil.
	Reload     <-chan struct{}
	Reread     func() (*Settings, error)
	Log        *slog.Logger
	Registry   *prometheus.Registry
	Components map[string]string

	// audit is the daemon's audit log; nil in tests that have none.
	audit *audit.Log
	// backups makes the automatic backups of a manager; nil before the membership is opened.
	backups *recovery.AutoBackups
	// server serves the API, also to the swarm's users; nil in tests that have none.
	server *server.Server
	// tunnels are the handlers, by name, for tunnels that managers open to this node.
	tunnels map[string]tunnel.Handler
	// trust verifies the images of standalone containers; nil before Run.
	trust *agent.Trust
	// live holds the settings in effect; nil before Run.
	live *atomic.Pointer[Settings]
}

// Settings are the parts of a configuration that may change while the daemon runs.
type Settings struct {
	// These mean what they mean in Config.
	Labels, Roles              []string
	Generic                    []*api.GenericResource
	Registries                 dockerapi.Registries
	TLSCert, TLSKey, TLSCACert string
	Debug                      bool
	// Take applies the settings to the caller's components. It is called after the fields above are validated.
	Take func()
}

// now returns the settings in effect.
func (c *Config) now() *Settings {
	if c.live != nil {
		return c.live.Load()
	}
	return &Settings{
		Labels: c.Labels, Generic: c.Generic, Roles: c.Roles, Registries: c.Registries,
		TLSCert: c.TLSCert, TLSKey: c.TLSKey, TLSCACert: c.TLSCACert, Debug: c.Debug,
	}
}

func (s *Settings) tlsFiles() server.TLSFiles {
	return server.TLSFiles{Cert: s.TLSCert, Key: s.TLSKey, CACert: s.TLSCACert}
}

func (c Config) machine() wire.Machine { return wire.Machine{Network: c.Network, Clock: c.Clock} }

// ability returns the value of the label key in Abilities; empty if there is none.
func (c *Config) ability(key string) string {
	if c.Abilities == nil {
		return ""
	}
	for _, label := range c.Abilities() {
		if value, ok := strings.CutPrefix(label, key+"="); ok {
			return value
		}
	}
	return ""
}
