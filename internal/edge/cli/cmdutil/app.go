package cmdutil

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/backup/diagnosis"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
)

// Env is what the commands need of the process that runs them.
type Env struct {
	In io.Reader
	// Out and Err escape control characters once a command gets them: see Escaping and Raw.
	Out, Err io.Writer
	// Getenv looks an environment variable up; Environ lists all.
	Getenv  func(string) string
	Environ func() []string
	// Executable is the path of the skep program, to start daemons with.
	Executable string
	// Version identifies this build.
	Version string
	// Validate validates the daemon settings that only its components can check, and returns a SettingError for an invalid
	// one. It does not require root.
	Validate func(d *daemonconfig.Daemon) error
	// Daemon runs a daemon until ctx ends.
	Daemon func(ctx context.Context, cfg daemonconfig.Daemon) error
	// WireGuard runs a userspace WireGuard device, with the arguments that the daemon gives
	// it, until ctx ends.
	WireGuard func(ctx context.Context, args []string) error
	// Examine looks at a data root without changing it. unlockKey opens a locked one and
	// may be empty.
	Examine func(dir, unlockKey string) (diagnosis.Facts, error)
	// Lock locks a daemon's directories as the daemon does, so that none can run there until release. It fails while
	// one is running.
	Lock func(dataRoot, execRoot string) (release func(), err error)
	// ClearNetwork removes the links, namespaces and firewall rules that an exited daemon left on the host.
	ClearNetwork func(ctx context.Context, dataRoot, execRoot string) error
	Checks       Checks
}

// HandlesSignals is the annotation of a command that runs until it is signaled and then handles its own shutdown.
const HandlesSignals = "service"

// HandlesShutdown reports whether a command has the annotation HandlesSignals. Other commands may be terminated at any
// point soon after a signal.
func HandlesShutdown(c *cobra.Command) bool { return c.Annotations[HandlesSignals] != "" }

// InterruptGrace annotates a command with the duration that it may need to clean up after a signal.
const InterruptGrace = "interrupt-grace"

// GraceOf returns how long a command, which may be nil, may take to end after a signal.
func GraceOf(c *cobra.Command) time.Duration {
	if c != nil {
		if grace, err := time.ParseDuration(c.Annotations[InterruptGrace]); err == nil {
			return grace
		}
	}
	return 500 * time.Millisecond // enough to remove what it had begun to write
}

// ExitError exits the program with a specific code and no message.
type ExitError struct{ Code int }

// Error formats the exit code.
func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", e.Code) }

// App is one run of the program: its environment, its global flags and its connection to the daemon.
type App struct {
	Env

	// Host and JSON are the values of --host and --json.
	Host string
	JSON bool
	// ClientOnly is set in the program that cannot run a node.
	ClientOnly bool
	// SeparateConnections is set by a command that runs for days. Each of its TLS connections then finds out at once
	// whether the manager is still there.
	SeparateConnections bool
	// NoWatchdog is set by a command that only relays, and leaves timeouts to its client.
	NoWatchdog bool

	conn     *client.Client
	sessions []session
	// isManager is set once the daemon of conn has said that it is one.
	isManager bool
}

// AddFlags declares the global flags on the root command.
func (a *App) AddFlags(root *cobra.Command) {
	root.PersistentFlags().StringVarP(&a.Host, "host", "H", "",
		"daemon to talk to: ssh://USER@SERVER[,…], a file from skep user add, unix:///PATH or tcp://HOST:PORT "+
			"(default $SKEP_HOST, $DOCKER_HOST, the current docker context, or "+daemonconfig.DefaultHost+")")
	root.PersistentFlags().BoolVar(&a.JSON, "json", false, "print JSON")
}

// DisconnectAfter makes c and its subcommands close the connection to the daemon when they return, and explain
// its loss.
func (a *App) DisconnectAfter(c *cobra.Command) {
	for _, sub := range c.Commands() {
		a.DisconnectAfter(sub)
	}
	if run := c.RunE; run != nil {
		c.RunE = func(c *cobra.Command, given []string) error {
			defer a.disconnect()
			defer a.warnOfExpiry(c.Context())
			return a.explainLoss(run(c, given))
		}
	}
}
