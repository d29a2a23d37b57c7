package cmdutil

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// knownSwarm is the swarm to which a list of hosts led when it was first used. SSH identifies only a server, which may
// have joined another swarm since.
type knownSwarm struct {
	// path is the file that has the ID; empty if the user has no home directory.
	path, id string
}

func (a *App) knownSwarm(hosts []string) *knownSwarm {
	dir, err := a.dockerDir()
	if err != nil {
		return new(knownSwarm)
	}
	name := ContextID(strings.Join(slices.Sorted(slices.Values(hosts)), ","))[:16]
	k := &knownSwarm{path: filepath.Join(dir, "skep", "swarms", name)}
	id, _ := os.ReadFile(k.path) // without the file, this is the first use
	k.id = strings.TrimSpace(string(id))
	return k
}

// verify fails for the ID of another swarm, and records the first ID.
func (k *knownSwarm) verify(id string) error {
	switch {
	case k.id == id:
		return nil
	case k.id != "":
		return fmt.Errorf("it belongs to swarm %s instead of %s: remove it from your hosts, or if you have recreated the swarm, delete %s",
			ShortID(id), ShortID(k.id), k.path)
	}
	k.id = id
	if k.path != "" && os.MkdirAll(filepath.Dir(k.path), 0o700) == nil {
		_, _ = localfile.Write(k.path, 0o600, false, strings.NewReader(id+"\n")) // a CI job may have a read-only home
	}
	return nil
}
