package node

import (
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/edge/dockerapi"
	"github.com/skep-dev/skep/edge/ui"
	"github.com/skep-dev/skep/platform/audit"
	"github.com/skep-dev/skep/platform/checks"
	"github.com/skep-dev/skep/platform/tunnel"
	"github.com/skep-dev/skep/platform/wire"
	"github.com/skep-dev/skep/worker/agent"
	"github.com/skep-dev/skep/worker/runtime"
)

// Config says what one daemon is and works with.
type Config struct {
	// DataRoot keeps what must survive a reboot, ExecRoot what need not. Required.
	DataRoot, ExecRoot string
	// Hosts are where the API listens: unix://PATH or tcp://HOST:PORT.
	Hosts []string
	// Group has access to the unix sockets of the API: a name or number. Empty means the groups docker
	// and skep, where the machine has them.
	Group string
	// DockerSocket serves the API too; nil for none.
	DockerSocket *DockerSocket
	// Deploy reads compose files that people drop on pages.
	Deploy ui.ReadDeployment
	// Listeners serve the API too, in clear: they are the caller's to guard. The daemon
	// closes them.
	Listeners []net.Listener
	// Network connects the nodes of the swarm; nil is TCP.
	Network wire.Network
	// TLSCert and TLSKey protect tcp hosts; with TLSCACert, clients must show a certificate
	// signed by it.
	TLSCert, TLSKey, TLSCACert string
	// AnyClient lets clients without a certificate use tcp hosts, and Clear serves these
	// without TLS: both make everybody who reaches one root on this machine.
	AnyClient, Clear bool
	// Roles give roles to the certificates of the API's clients: cn=NAME:ROLE, ou=NAME:ROLE
	// or *:ROLE.
	Roles []string
	// AdvertiseAddr and ListenAddr are the defaults of swarm init and join.
	AdvertiseAddr, ListenAddr string
	// Labels are engine labels, key=value.
	Labels []string
	// Generic are resources of the machine that services can reserve, by kinds that people choose.
	Generic []*api.GenericResource
	// Abilities returns engine labels that only the managers are told: what this node can do.
	// Nil means none. AbilitiesChanged has a value when it returns others than before.
	Abilities        func() []string
	AbilitiesChanged <-chan struct{}
	// Machine is what this machine is checked for; nil for nothing.
	Machine *checks.List
	// MetricsAddr serves /metrics in clear; empty serves none.
	MetricsAddr string
	// UIAddr serves the pages to browsers, by TLS with TLSCert if there is one; empty serves none.
	UIAddr string
	// UnlockProvider is asked for the unlock key when this manager starts locked: a
	// unlock.Provider's text; empty asks nobody.
	UnlockProvider string
	// Backups are those that a manager makes every day.
	Backups Backups
	// Ready is called when the API answers, Stopping when the daemon begins to stop containers, with the
	// longest time that they may take. Both may be nil.
	Ready    func()
	Stopping func(atMost time.Duration)
	// StopTasks stops all containers when the daemon stops.
	StopTasks bool
	Debug     bool
	// Registries are what the API says about how the engine reaches registries.
	Registries dockerapi.Registries
	// Clock shows the time that this node writes on records and on what it reports, and by which
	// it judges certificates; nil means time.Now. Nothing waits by it.
	Clock func() time.Time
	// Hostname is this node's name; required.
	Hostname string
	// Version, Commit and BuildTime describe the program. Version is a semantic version.
	Version, Commit, BuildTime string
	// Level is the newest level of the swarm's records that this node knows as a manager; zero is
	// model.LevelNewest. With another one it acts like another version of Skep.
	Level model.Level
	// Engine runs the containers. Required.
	Engine runtime.Engine
	// Networks programs the swarm's networks; nil for a node without them.
	Networks agent.Networks
	// Gossip tells Docker Engines in the swarm of this node's networks; nil for a node that
	// does not.
	Gossip Gossip
	// Attachments connects containers that are no tasks to networks of the swarm; nil for a
	// node without such containers.
	Attachments *agent.Attachments
	// Leases ends fenced tasks whose managers are silent, also without a daemon; nil for a node
	// without.
	Leases agent.Leases
	// Bridges keeps the networks of this node alone; nil for a node without any.
	Bridges runtime.Bridges
	// Reload receives a value when the configuration shall be read again, which Reread does. Without
	// Reread only the certificates of the API are. Both may be nil.
	Reload     <-chan struct{}
	Reread     func() (*Settings, error)
	Log        *slog.Logger
	Registry   *prometheus.Registry
	Components map[string]string

	// audit is the daemon's audit log; nil in tests that have none.
	audit *audit.Log
	// users serves the API to the swarm's users; nil in tests that have none.
	users *users
	// tunnels serve what managers ask this node for, by name.
	tunnels map[string]tunnel.Handler
	// trust checks the images of containers that are no tasks; nil before Run.
	trust *agent.Trust
	// live are the settings that hold; nil before Run.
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
	// Take changes the parts that the caller made. It is called when all of the above was found right.
	Take func()
}

// now returns the settings that hold.
func (c *Config) now() *Settings {
	if c.live != nil {
		return c.live.Load()
	}
	return &Settings{
		Labels: c.Labels, Generic: c.Generic, Roles: c.Roles, Registries: c.Registries,
		TLSCert: c.TLSCert, TLSKey: c.TLSKey, TLSCACert: c.TLSCACert, Debug: c.Debug,
	}
}

func (c Config) machine() wire.Machine { return wire.Machine{Network: c.Network, Clock: c.Clock} }

// ability returns the value of one of the labels of Abilities; empty without it.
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
