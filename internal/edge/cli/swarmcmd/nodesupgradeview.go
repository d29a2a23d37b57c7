package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/engineversion"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/provision"
	"github.com/skep-dev/skep/internal/edge/cli/upgrade"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// electionTimeout is how long the start of an upgrade waits for a leader, which an earlier run may have restarted.
const electionTimeout = 15 * time.Second

// server is a host that was given to an upgrade. Its shell stays open, so that ssh and sudo ask only at the start.
type server struct {
	provision.Host

	address, nodeID string
	// version is what its daemon last reported; empty for a Docker Engine.
	version  string
	isStaged bool
}

func (u *nodesUpgrade) serverOf(nodeID string) *server {
	if i := slices.IndexFunc(u.servers, func(s *server) bool { return s.nodeID == nodeID }); i >= 0 {
		return u.servers[i]
	}
	return nil
}

// logIn adds a server, and finds out which node it is.
func (u *nodesUpgrade) logIn(ctx context.Context, address string) error {
	host, err := logIn(ctx, u.app, address)
	if err != nil {
		return err
	}
	s := &server{Host: host, address: address}
	u.servers = append(u.servers, s)
	if err := s.AwaitUpgrade(ctx); err != nil {
		return err
	}
	d, err := s.Daemon(ctx)
	if err == nil && isLocked(d) {
		d, err = u.unlockLeftover(ctx, s)
	}
	if err == nil && d.Swarm.NodeID == "" {
		d = provision.Daemon{}
		d.Swarm.NodeID, err = s.EngineNodeID(ctx)
	}
	switch {
	case err != nil:
		return err
	case d.Swarm.NodeID == "":
		return errors.New("no node of a swarm runs there: start it with `skep up`, or leave the server out")
	case u.serverOf(d.Swarm.NodeID) != nil:
		return fmt.Errorf("it is the same node as %s: name it once", u.serverOf(d.Swarm.NodeID).address)
	}
	s.nodeID, s.version = d.Swarm.NodeID, d.Version
	return nil
}

// unlockLeftover unlocks a manager that an interrupted upgrade may have left locked.
func (u *nodesUpgrade) unlockLeftover(ctx context.Context, s *server) (d provision.Daemon, _ error) {
	if u.planOnly {
		return d, fmt.Errorf("the manager is locked: run `skep -H %s unlock`", s.address)
	}
	if err := u.askUnlockKey(); err != nil {
		return d, err
	}
	if err := s.Unlock(ctx, u.unlockKey); err != nil {
		return d, fmt.Errorf("unlock the manager: %w", err)
	}
	u.progress("unlocked %s", s.address)
	return s.Daemon(ctx)
}

func (u *nodesUpgrade) logOut() {
	for _, s := range u.servers {
		s.Shell.Close()
	}
}

// runsOtherThan reports whether the server's daemon responds with another version, or the server is lost.
func (s *server) runsOtherThan(ctx context.Context, version string) bool {
	d, err := s.Daemon(ctx)
	return err != nil || d.Version != "" && d.Version != version
}

// awaitSwarm connects to the swarm, and reads its state for the first time.
func (u *nodesUpgrade) awaitSwarm(ctx context.Context) (err error) {
	u.docker, err = u.app.Manager(ctx)
	if err != nil {
		return err
	}
	for end := time.Now().Add(electionTimeout); ; {
		if err := u.readSwarm(ctx); err == nil || !deploy.Transient(err) || time.Now().After(end) {
			return err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// checkServers verifies that each server belongs to the swarm and has a package in the release, which sets the target.
func (u *nodesUpgrade) checkServers(ctx context.Context) error {
	for _, s := range u.servers {
		i := slices.IndexFunc(u.view.Nodes, func(n upgrade.Node) bool { return n.ID == s.nodeID })
		switch {
		case i < 0:
			return fmt.Errorf("%s is not a node of the swarm at %s: leave it out, or select its swarm with -H", s.address, u.docker.DaemonHost())
		case u.view.Nodes[i].Engine:
			continue
		case s.version == "":
			return fmt.Errorf("%s: `skep` does not reach its daemon as root: unset SKEP_HOST there, or leave the server out", s.address)
		}
		offered, err := s.Offered(ctx, u.from, s.version)
		if err != nil {
			return fmt.Errorf("%s: %w", s.address, err)
		}
		if u.view.Target != "" && offered != u.view.Target {
			return fmt.Errorf("%s has version %s for %s, but %s for other servers: use a release of one version",
				u.from, offered, s.address, u.view.Target)
		}
		u.view.Target = offered
	}
	if u.view.Target == "" {
		return errors.New("all of these servers are Docker Engines: name those that run Skep")
	}
	return nil
}

// observe updates the view. A failure becomes its fault, since the manager in use may be the one that restarts.
func (u *nodesUpgrade) observe(ctx context.Context) {
	err := u.readLastServer(ctx)
	if err == nil {
		err = u.readSwarm(ctx)
	}
	u.view.Fault = ""
	if err != nil {
		u.view.Fault = cmdutil.ErrorText(err.Error())
	}
}

// readLastServer asks the daemon that was restarted last for its version, and unlocks it.
func (u *nodesUpgrade) readLastServer(ctx context.Context) error {
	if u.view.Last == "" {
		return nil
	}
	s := u.serverOf(u.view.Last)
	d, err := s.Daemon(ctx)
	switch {
	case err != nil:
	case d.Version == "":
		err = errors.New("its daemon does not run: see `journalctl -u skep` there")
	case isLocked(d) && u.unlockKey == "":
		err = errors.New("it is locked: run `skep unlock` there")
	case isLocked(d):
		s.version, err = d.Version, s.Unlock(ctx, u.unlockKey)
	case d.Swarm.Error != "":
		err = errors.New(d.Swarm.Error)
	default:
		s.version = d.Version
	}
	if err != nil {
		return fmt.Errorf("%s has not returned: %w", s.address, err)
	}
	return nil
}

func (u *nodesUpgrade) readSwarm(ctx context.Context) error {
	overview, err := cmdutil.Send(ctx, u.docker, (*skepclient.Client).Overview)
	if err != nil {
		return fmt.Errorf("read the state of the swarm: %w", err)
	}
	list, err := u.docker.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	v := &u.view
	v.Voters, v.Reachable = int(overview.GetQuorum().GetVoters()), int(overview.GetQuorum().GetReachable())
	v.Nodes, v.Services = nil, nil
	for _, s := range overview.GetServices() {
		v.Services = append(v.Services, upgrade.Service{ID: s.GetId(), Name: s.GetName(), Health: s.GetHealth()})
	}
	for _, n := range list.Items {
		version := provision.Release(engineversion.Skep(n.Description.Engine.EngineVersion))
		node := upgrade.Node{
			ID: n.ID, Name: n.Description.Hostname, Version: version, Registered: version, Engine: isDockerEngine(n),
			Ready: n.Status.State == swarm.NodeStateReady, StartFault: n.Description.Engine.Labels[nodespec.CannotStartLabel],
		}
		if m := n.ManagerStatus; m != nil {
			node.Manager, node.Leader, node.Reachable = true, m.Leader, m.Reachability == swarm.ReachabilityReachable
		}
		if s := u.serverOf(n.ID); s != nil {
			node.Host = s.address
			if s.version != "" {
				node.Version = s.version
			}
		}
		v.Nodes = append(v.Nodes, node)
	}
	return nil
}

// isDockerEngine relies on the label of the feature level, which only the first versions of Skep lack.
func isDockerEngine(n swarm.Node) bool {
	engine := n.Description.Engine
	return engine.Labels[feature.LevelLabel] == "" && !strings.HasPrefix(engine.EngineVersion, "0.")
}
