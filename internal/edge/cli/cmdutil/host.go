package cmdutil

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// selectSwarm tells the user of another machine how to reach a swarm.
const selectSwarm = "set SKEP_HOST or --host to ssh://USER@SERVER, or to the file that `skep user add` wrote"

// resolveHost decides which daemon to talk to: -H, SKEP_HOST, DOCKER_HOST, the docker
// context in use, the default socket, the socket of a task.
func (a *App) resolveHost() (Endpoint, error) {
	for _, h := range []string{a.Host, a.Getenv("SKEP_HOST"), a.Getenv("DOCKER_HOST")} {
		switch {
		case h == "":
		case !strings.Contains(h, "://"):
			return fileEndpoint(h)
		default:
			return listEndpoint(h)
		}
	}
	name, err := a.currentContext()
	if err != nil {
		return Endpoint{}, err
	}
	if name == "" || name == "default" {
		hasDaemon := localfile.Exists(strings.TrimPrefix(daemonconfig.DefaultHost, "unix://"))
		if !hasDaemon && hasTaskSocket() {
			return Endpoint{Host: "unix://" + apigrant.Path}, nil
		}
		if a.ClientOnly && !hasDaemon {
			return Endpoint{}, errors.New("no swarm is selected: " + selectSwarm)
		}
		return Endpoint{Host: daemonconfig.DefaultHost}, nil
	}
	return a.ReadContext(name)
}

// hasTaskSocket reports whether this process runs in a task that has an API socket. Its node mounts that from a path
// that no Docker Engine has.
func hasTaskSocket() bool {
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // other systems have none
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); len(f) > 4 && strings.HasSuffix(apigrant.Path, f[4]) && strings.Contains(f[3], "/api/") {
			return localfile.Exists(apigrant.Path)
		}
	}
	return false
}

// Connect returns the client of the selected daemon, for a command about one node: of several managers, it is always the
// first. The app owns the client, and returns it for all later calls of Connect and ConnectSwarm.
func (a *App) Connect() (*client.Client, error) {
	if a.conn != nil {
		return a.conn, nil
	}
	e, err := a.resolveHost()
	if err != nil {
		return nil, err
	}
	a.conn, err = a.Dial(e)
	return a.conn, err
}

// ConnectSwarm is like Connect, for a command that any manager can serve. If the client knows several, it uses one that
// works, and another if it has to reconnect.
func (a *App) ConnectSwarm(ctx context.Context) (*client.Client, error) {
	if a.conn != nil {
		return a.conn, nil
	}
	e, err := a.resolveHost()
	if err != nil || len(e.others) == 0 {
		return a.Connect()
	}
	a.conn, err = a.dialManagers(ctx, e)
	return a.conn, err
}

// Hosts returns the addresses of the selected daemon and of the other managers that the client knows.
func (a *App) Hosts() []string {
	e, err := a.resolveHost()
	if err != nil {
		return nil
	}
	return e.Hosts()
}

// RemoteHost returns the address of the daemon that commands talk to, or "" if that is a socket of this host.
func (a *App) RemoteHost() string {
	if e, err := a.resolveHost(); err == nil && !strings.HasPrefix(e.Host, "unix://") {
		return e.Host
	}
	return ""
}

// disconnect closes the client that Connect returned, if any, and the sessions.
func (a *App) disconnect() {
	if a.conn != nil {
		_ = a.conn.Close() // only idle connections
		a.conn, a.isManager = nil, false
	}
	for _, s := range a.sessions {
		s.Close()
	}
	a.sessions = nil
}

// CheckClientHost refuses addresses that no daemon can be reached at.
func CheckClientHost(host string) error {
	if strings.HasPrefix(host, sshconn.Scheme) {
		_, err := sshconn.NewServer(host)
		return err
	}
	err := daemonconfig.CheckHost(host)
	if err != nil && !strings.HasPrefix(host, "unix://") {
		err = fmt.Errorf("%w; a client can also use ssh://USER@SERVER", err)
	}
	return err
}

// Manager returns the client of the selected daemon, which must be a manager. That takes only the ping with which the
// client negotiates its version.
func (a *App) Manager(ctx context.Context) (*client.Client, error) {
	c, err := a.ConnectSwarm(ctx)
	if err != nil || a.isManager {
		return c, err
	}
	ping, err := c.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true})
	if client.IsErrConnectionFailed(err) {
		return nil, Unreachable(c, err)
	}
	a.isManager = err == nil && ping.SwarmStatus != nil && ping.SwarmStatus.ControlAvailable
	if a.isManager {
		return c, nil
	}
	c, _, err = a.ManagerInfo(ctx) // which says why not
	return c, err
}

// ManagerInfo is like Manager, and also requests the description of the node.
func (a *App) ManagerInfo(ctx context.Context) (*client.Client, swarm.Info, error) {
	c, err := a.ConnectSwarm(ctx)
	if err != nil {
		return nil, swarm.Info{}, err
	}
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, swarm.Info{}, Unreachable(c, err)
	}
	s := info.Info.Swarm
	inactive := s.LocalNodeState == swarm.LocalNodeStateInactive || s.LocalNodeState == ""
	switch {
	case inactive && a.ClientOnly:
		return nil, s, fmt.Errorf("the daemon at %s is in no swarm: run `skep up` on a server, and %s", c.DaemonHost(), selectSwarm)
	case inactive:
		return nil, s, errors.New("this node is in no swarm: create one with `skep up`, " +
			"or join one with `skep up --join TOKEN ADDR`")
	case s.LocalNodeState == swarm.LocalNodeStateLocked:
		return nil, s, errors.New("this manager is locked: unlock it with `skep unlock`")
	case s.LocalNodeState == swarm.LocalNodeStateError:
		return nil, s, fmt.Errorf("this node cannot take part in its swarm: %s", s.Error)
	case !s.ControlAvailable:
		return nil, s, ErrNotManager
	}
	return c, s, nil
}

// Unreachable replaces a connection error with advice, and returns other errors unchanged.
func Unreachable(c *client.Client, err error) error {
	if failed, ok := errors.AsType[*NoManagerError](err); ok {
		return failed
	}
	if failed, ok := errors.AsType[*UnresponsiveError](err); ok {
		return failed
	}
	if failed, ok := errors.AsType[*sshconn.LoginError](err); ok && failed.IsUnreachable() {
		return Hint(failed, "to use another manager, name it with -H; commands about the swarm also take several, separated by commas")
	} else if ok {
		return failed
	}
	if strings.HasPrefix(c.DaemonHost(), sshconn.Scheme) {
		return err
	}
	if errors.Is(err, os.ErrPermission) || client.IsErrConnectionFailed(err) && strings.Contains(err.Error(), "permission denied") {
		return fmt.Errorf("no permission for %s: run the command with sudo, or add your user to the group docker or skep, "+
			"which gives it root access to this machine", c.DaemonHost())
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w\nif the swarm's user CA was rotated, ask an admin for a new file from `skep user renew`", err)
	}
	var sys *os.SyscallError
	if !client.IsErrConnectionFailed(err) && !errors.As(err, &sys) {
		return err
	}
	switch remote := strings.HasPrefix(c.DaemonHost(), "tcp://"); {
	case remote && strings.Contains(err.Error(), "tls: "):
		return fmt.Errorf("connect to %s: %w", c.DaemonHost(), err)
	case remote:
		return fmt.Errorf("no daemon answers at %s: the manager may be down, a firewall may block the port, "+
			"or the swarm has no users any more", c.DaemonHost())
	}
	return fmt.Errorf("no daemon answers at %s: start one with `skep up`, or choose another with -H or SKEP_HOST", c.DaemonHost())
}

// ErrNotManager is returned by commands that need a manager when the daemon is a worker.
var ErrNotManager = errors.New("this node is not a manager, so it cannot read or change the swarm: " +
	"run the command on a manager, or name one with -H or `docker context use`")
