package adopt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/release/imported"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file finds the files, env files and profiles of a project, and hands them on: to the stack, and to the commands
// that the user is to run.

// newest returns the container whose labels describe the project. One that does not run may have had other files.
func (p *project) newest() *dockerContainer {
	all := p.containers()
	if len(p.running) > 0 {
		all = slices.DeleteFunc(all, func(c *dockerContainer) bool { return !p.running[c.label(serviceLabel)] })
	}
	return slices.MaxFunc(all, func(a, b *dockerContainer) int { return timeOf(a.Created).Compare(timeOf(b.Created)) })
}

// load reads the project's files: those in the options, or else those with which its newest container was created.
// Compose does not record the active profiles, so it enables those of the given services.
func (p *project) load(ctx context.Context, o compose.Options, services []string) error {
	o.Name, o.Services, o.Partial = p.name, services, true
	if len(o.Files) == 0 {
		files, envFiles, err := p.newest().inputFiles()
		if err != nil {
			return err
		}
		o.Files = files
		if len(o.EnvFiles) == 0 {
			o.EnvFiles = envFiles
		}
	}
	stack, err := compose.Load(ctx, o)
	if err == nil {
		p.files, p.stack = o, stack
	}
	return err
}

// inputFiles returns the absolute paths of the compose files and env files with which a container was created.
func (c *dockerContainer) inputFiles() (files, envFiles []string, _ error) {
	dir := c.label(dirLabel)
	files, envFiles = splitPaths(c.label(filesLabel), dir), splitPaths(c.label(envFilesLabel), dir)
	if len(files) == 0 || slices.Contains(files, "-") {
		return nil, nil, errors.New("its containers do not name their compose files: name them with --file")
	}
	// Compose 1 records the paths as they were typed, in a directory that it does not record. The first file is in dir.
	typedDir := filepath.Dir(files[0])
	for _, list := range [][]string{files, envFiles} {
		for i, file := range list {
			if filepath.IsAbs(file) {
				continue
			}
			if fromFirst, err := filepath.Rel(typedDir, file); err == nil {
				file = fromFirst
			}
			list[i] = filepath.Join(dir, file)
		}
	}
	if dir != "" && filepath.Clean(dir) != filepath.Dir(files[0]) {
		return nil, nil, fmt.Errorf("it was started with --project-directory, but Skep resolves paths beside the first file: copy that to %s",
			dir)
	}
	return files, envFiles, nil
}

// splitPaths splits a label at its commas. Compose does not escape those in the project's directory.
func splitPaths(label, dir string) []string {
	paths := strings.FieldsFunc(strings.ReplaceAll(label, dir, strings.ReplaceAll(dir, ",", "\x00")), func(r rune) bool { return r == ',' })
	for i, path := range paths {
		paths[i] = strings.ReplaceAll(path, "\x00", ",")
	}
	return paths
}

// describe returns the record of a project whose files are loaded.
func (p *project) describe() *skepv1.ImportedProject {
	record := deploy.DescribeProject(p.stack)
	record.RunningServices, record.Aliases = p.runningServices(), p.aliases
	for _, s := range p.stack.Services {
		if p.isIdle(s) {
			record.IdleServices = append(record.IdleServices, s.Key)
		}
	}
	return record
}

func (p *project) runningServices() []string { return slices.Sorted(maps.Keys(p.running)) }

// composeCommand returns a command of Compose for a project whose files are loaded.
func (p *project) composeCommand(args ...string) string {
	words, record := []string{"docker", "compose"}, p.describe()
	if strings.HasPrefix(p.newest().label(versionLabel), "1.") {
		words = []string{"docker-compose"}
	}
	words = append(words, "-p", p.name)
	for _, file := range record.GetFiles() {
		words = append(words, "-f", imported.Locate(record, file))
	}
	for _, file := range imported.EnvFiles(record) {
		if !p.stack.Inputs.FoundEnvFiles {
			words = append(words, "--env-file", imported.Locate(record, file))
		}
	}
	for _, profile := range record.GetProfiles() {
		words = append(words, "--profile", profile)
	}
	return printable.Command(append(words, args...)...)
}

// upCommand returns the command that applies the files to the containers of one service, and starts no other.
func (p *project) upCommand(key string, flags ...string) string {
	return p.composeCommand(slices.Concat([]string{"up", "-d", "--no-deps"}, flags, []string{key})...)
}

// DeployCommand is how to deploy an adopted project from now on.
type DeployCommand struct{ Directory, Line string }

// DeployCommands returns a command for each project. The plan must not be Blocked.
func (a *Adoption) DeployCommands() (list []DeployCommand) {
	for _, p := range a.projects {
		list = append(list, DeployCommand{p.stack.Dir, imported.DeployCommand(p.describe())})
	}
	return list
}

// planRecords says what the stacks will remember.
func (a *Adoption) planRecords(context.Context) error {
	for _, p := range a.projects {
		if p.stack == nil || a.deployed[p.name] {
			continue
		}
		record := p.describe()
		inputs := slices.Concat(record.GetFiles(), imported.EnvFiles(record))
		for _, profile := range record.GetProfiles() {
			inputs = append(inputs, "profile "+profile)
		}
		a.add(keep, "files", p.name, "the stack remembers %s", strings.Join(inputs, ", "))
	}
	return nil
}

// storeRecords stores the files of the projects, and which services run. Docker cannot tell that once they have stopped.
func (a *Adoption) storeRecords(ctx context.Context) error {
	for _, p := range a.projects {
		if a.deployed[p.name] {
			continue
		}
		record := p.describe()
		record.SwitchedAt = timestamppb.Now()
		record.Nodes = map[string]string{}
		for _, s := range p.stack.Services {
			record.Nodes[s.Key] = a.node.Info.Swarm.NodeID
		}
		if _, err := a.skep.SetImportedProject(ctx, record); err != nil {
			return fmt.Errorf("record the files of project %s: %w", p.name, err)
		}
	}
	return nil
}

// removeRecords ends what storeRecords has begun.
func (r *Return) removeRecords(ctx context.Context) error {
	for _, p := range r.projects {
		if p.record == nil {
			continue
		}
		if _, err := r.skep.SetImportedProject(ctx, &skepv1.ImportedProject{Stack: p.name}); err != nil {
			return fmt.Errorf("remove the record of project %s: %w", p.name, err)
		}
	}
	return nil
}
