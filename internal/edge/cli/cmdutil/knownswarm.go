package cmdutil

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// knownSwarm is the swarm to which a list of hosts led when it was first used. SSH identifies only a server, which may
// have joined another swarm since.
type knownSwarm struct {
	// path is the file that has the ID, and then the managers; empty if the user has no home directory.
	path, id string
	// managers are node IDs, by which a manager is recognized that has no leader and so reports no swarm.
	managers []string
}

func (a *App) knownSwarm(hosts []string) *knownSwarm {
	dir, err := a.dockerDir()
	if err != nil {
		return new(knownSwarm)
	}
	name := ContextID(strings.Join(slices.Sorted(slices.Values(hosts)), ","))[:16]
	k := &knownSwarm{path: filepath.Join(dir, "skep", "swarms", name)}
	data, _ := os.ReadFile(k.path) // without the file, this is the first use
	if ids := strings.Fields(string(data)); len(ids) > 0 {
		k.id, k.managers = ids[0], ids[1:]
	}
	return k
}

// verify fails for a manager that may belong to another swarm.
func (k *knownSwarm) verify(s swarm.Info) error {
	switch {
	case s.Cluster == nil && !slices.Contains(k.managers, s.NodeID):
		return errors.New("it has no leader, so its swarm cannot be verified: name it alone with -H")
	case s.Cluster != nil && k.id != "" && k.id != s.Cluster.ID:
		return fmt.Errorf("it belongs to swarm %s instead of %s: remove it from your hosts, or if you have recreated the swarm, delete %s",
			ShortID(s.Cluster.ID), ShortID(k.id), k.path)
	}
	return nil
}

// record stores the swarm of a verified manager, if that reports it.
func (k *knownSwarm) record(s swarm.Info) {
	managers := []string{s.NodeID}
	for _, m := range s.RemoteManagers {
		managers = append(managers, m.NodeID)
	}
	managers = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(managers))), func(id string) bool { return id == "" })
	if s.Cluster == nil || k.id == s.Cluster.ID && slices.Equal(k.managers, managers) {
		return
	}
	k.id, k.managers = s.Cluster.ID, managers
	if k.path != "" && os.MkdirAll(filepath.Dir(k.path), 0o700) == nil {
		text := k.id + "\n" + strings.Join(managers, "\n") + "\n"
		_, _ = localfile.Write(k.path, 0o600, false, strings.NewReader(text)) // a CI job may have a read-only home
	}
}
