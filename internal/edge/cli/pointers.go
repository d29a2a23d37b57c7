package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// pointer returns a command that only fails with advice.
func pointer(name, advice string) *cobra.Command {
	return &cobra.Command{Use: name, DisableFlagParsing: true, RunE: func(*cobra.Command, []string) error { return errors.New(advice) }}
}

// addGuesses adds hidden commands for what users of docker and of other platforms are likely to type. Each names the right
// command, and does nothing else.
func addGuesses(root *cobra.Command) {
	const (
		stacks  = "`skep deploy` runs a compose file, `skep ls` lists its services, and `skep rm` removes them"
		backups = "`skep volume backups STACK` lists the backups of a stack, a service or a volume"
		staging = "`skep deploy --name staging --data-from STACK` starts a copy of a stack on its backups"
	)
	for words, advice := range map[string]string{
		"restore": "`skep volume restore NAME` restores the data of a stack, a service or a volume, and `skep backup restore` a lost swarm",
		"backups": backups, "backup ls": backups,
		"backup target": "`skep volume target` adds and lists the places for backups",
		"backup revert": "`skep volume revert NAME` takes back the restore of a stack, a service or a volume",
		"move":          "`skep volume move STACK --to NODE` moves the data of a stack, with its tasks",
		"staging":       staging, "clone": staging,
		"nodes drain": "`skep drain NODE` moves the tasks off a node",
		"compose":     stacks, "stack": stacks,
		"service": "the commands for services stand alone, such as `skep ls`, `skep ps`, `skep logs` and `skep scale`",
		"node":    "`skep nodes` lists the nodes, its subcommands change them, and `skep drain` empties one",
		"swarm":   "see `skep up`, `skep nodes`, `skep token`, `skep ca` and `skep lock`",
		"init":    "`skep up` creates a swarm", "join": "`skep token` prints the command that joins a node",
		"stop":    "`skep scale SERVICE=0` stops a service, and `skep rm STACK` removes a stack",
		"inspect": "`skep explain SERVICE` describes a service, and `skep history SERVICE` its changes",
		"build":   "`skep deploy` builds the services that have the key build",
		"prune":   "`skep disk prune` removes unneeded images and the build cache",
		"images":  "`skep disk` shows the size of the images, and `docker images` lists them",
		"config":  "use the key configs of a compose file, or `docker config`",
		"version": "`skep --version` prints the version of this program, and `skep status` that of the daemon",
	} {
		path := strings.Fields(words)
		parent, _, _ := root.Find(path[:len(path)-1]) // it exists
		c := pointer(path[len(path)-1], fmt.Sprintf("unknown command %q: %s", words, advice))
		c.Hidden = true
		parent.AddCommand(c)
	}
}

// needLinux returns the commands for a node as the client-only program has them: they only say where they work.
func needLinux() (commands []*cobra.Command) {
	for _, node := range []struct{ name, short, instead string }{
		{"check", "Check this host's prerequisites", ""},
		{"daemon", "Run a node in the foreground", ""},
		{"dev", "Run a multi-node swarm on this host for development and tests", ""},
		{"down", "Stop the node on this host and all its containers", "to remove an application, use `skep rm STACK`"},
		{"recover", "Inspect a node's data root and suggest how to recover the node", "to restore data, use `skep volume restore`"},
		{"restart", "Restart this node's daemon while its containers keep running", "to restart a service, name it"},
		{"up", "Start a node on this host, and create or join a swarm", "to run an application, use `skep deploy`"},
	} {
		advice := fmt.Sprintf("`skep %s` manages a node, which needs Linux and the full skep package: run it on the server", node.name)
		if node.instead != "" {
			advice += "\n" + node.instead
		}
		c := pointer(node.name, advice)
		c.Short = node.short + " (on a server)"
		commands = append(commands, c)
	}
	return commands
}
