package skep

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// hasEquivalent matches the commands of Docker's client for which skep has one.
var hasEquivalent = regexp.MustCompile(`\bdocker (cp|exec|load|logs|stats|system (df|prune)|(image|builder) prune` +
	`|service (ls|ps|logs|scale|rm|rollback|update --force)|stack (deploy|ls|ps|rm|services)|secret (create|ls|rm)` +
	`|node (ls|rm|update|promote|demote)|volume (ls|rm)` +
	`|swarm (init|join|join-token|leave|unlock|unlock-key|ca|update --autolock))($|[^-a-z])`)

// dockerMentions returns the texts that name such a command although skep's would not do, by file.
func dockerMentions() map[string][]string {
	const asDocker = "docker stack deploy" // to compare with it
	return map[string][]string{
		// Docker's own messages, which scripts match.
		"internal/edge/cluster/manager.go": {"docker swarm init", "docker swarm join", "docker swarm unlock"},
		"internal/node/membership.go":      {"docker swarm unlock", "docker swarm leave"},
		// The swarm, or the node, is one of Docker Engines.
		"internal/node/join.go":                      {"docker swarm join-token", "docker node rm"},
		"internal/worker/dataplane/kernel/switch.go": {"docker swarm leave"},
		// Docker's rollback returns to the previous spec, which need not be in the history.
		"internal/core/release/rollback/target.go": {"docker service rollback"},
		// `skep disk prune` keeps tagged images that no registry has.
		"internal/worker/runtime/containerd/spaceusers.go": {"docker image prune"},
		// Volumes with a driver or options, and cluster volumes.
		"internal/control/volumemover/remove.go":                    {"docker volume rm"},
		"internal/edge/cli/servicecmd/clustervolume.go":             {"docker volume rm"},
		"internal/edge/cli/servicecmd/volumels.go":                  {"docker volume ls"},
		"internal/worker/runtime/containerd/volumes/drivermount.go": {"docker volume rm"},
		"internal/worker/runtime/containerd/volumes/drivers.go":     {"docker volume rm"},
		"internal/worker/runtime/containerd/volumes/volumes.go":     {"docker volume rm"},
		// Comparisons and descriptions, which advise nothing.
		"internal/edge/cli/nodecmd/up.go":             {"docker swarm init"},
		"internal/edge/cli/servicecmd/deploy.go":      {asDocker},
		"internal/edge/cli/swarmcmd/nodesleave.go":    {"docker swarm leave"},
		"internal/edge/cli/swarmcmd/tokenexpiring.go": {"docker swarm join"},
		"internal/edge/cli/swarmcmd/unlock.go":        {"docker swarm unlock"},
		"internal/edge/compose/envfile.go":            {asDocker},
		"internal/edge/compose/keys.go":               {asDocker},
		"internal/edge/skepapi/backup.go":             {"docker swarm init"},
		"internal/platform/checks/kernel.go":          {"docker cp"},
		"internal/worker/runtime/containerd/copy.go":  {"docker cp"},
	}
}

// TestNoAdviceOfDockerCommands checks that users need no Docker client for what skep can do: neither the product's texts nor
// the guide name such a command. The migration from Docker Engine is exempt.
func TestNoAdviceOfDockerCommands(t *testing.T) {
	unused := dockerMentions()
	check := func(path, text string) {
		for _, match := range hasEquivalent.FindAllStringSubmatch(strings.Join(strings.Fields(text), " "), -1) {
			command := "docker " + match[1]
			if !slices.Contains(dockerMentions()[path], command) {
				t.Errorf("%s names `%s`: advise the command of skep", path, command)
			}
			unused[path] = slices.DeleteFunc(unused[path], func(c string) bool { return c == command })
		}
	}
	for _, root := range []string{"cmd", "internal", "docs/guide", "examples/webapp"} {
		if err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && slices.Contains([]string{"sim", "testdata", "takeover", "adopt", "importcmd"}, d.Name()) {
				return filepath.SkipDir
			}
			isSource := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
			if err != nil || !isSource && filepath.Ext(path) != ".md" {
				return err
			}
			text, err := os.ReadFile(path)
			if !isSource {
				check(path, string(text))
				return err
			}
			for _, literal := range stringLiterals(text) {
				check(path, literal)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	for path, commands := range unused {
		if len(commands) > 0 {
			t.Errorf("%s no longer names %q: remove that from dockerMentions", path, commands)
		}
	}
}

func stringLiterals(source []byte) (literals []string) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	for {
		switch _, kind, text := s.Scan(); kind { //nolint:exhaustive // only strings matter
		case token.EOF:
			return literals
		case token.STRING:
			literals = append(literals, text)
		}
	}
}
