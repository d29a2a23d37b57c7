package deploy

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/imported"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file compares the files, env files and profiles of a deployment with those that an imported stack remembers.

// ImportedProject returns the record of an imported stack, or nil for any other. A user who may not read it cannot
// deploy either.
func ImportedProject(ctx context.Context, api *skepclient.Client, stack string) (*skepv1.ImportedProject, error) {
	record, err := api.GetImportedProject(ctx, stack)
	if err != nil && !HasStatus(err, http.StatusForbidden) {
		return nil, fmt.Errorf("read the files that stack %s remembers: %w", stack, err)
	}
	if len(record.GetFiles()) == 0 {
		return nil, nil
	}
	return record, nil
}

// DescribeProject returns a record with the inputs of a stack.
func DescribeProject(stack *compose.Stack) *skepv1.ImportedProject {
	record := &skepv1.ImportedProject{Stack: stack.Name, Directory: filepath.ToSlash(stack.Dir), Profiles: stack.Inputs.Profiles}
	relative := func(file string) string {
		if path, err := filepath.Rel(stack.Dir, file); err == nil {
			file = path
		}
		return filepath.ToSlash(file)
	}
	for _, file := range stack.Inputs.Files {
		record.Files = append(record.Files, relative(file))
	}
	for _, file := range stack.Inputs.EnvFiles {
		record.EnvFiles = append(record.EnvFiles, &skepv1.ImportedEnvFile{Path: relative(file.Path), Variables: file.Variables})
	}
	return record
}

// checkInputs warns if the deployment differs from the project that was imported, and decides what the stack remembers
// afterwards.
func (p *Deployment) checkInputs(ctx context.Context) (err error) {
	if p.o.Adopt != nil && p.o.Adopt.IsFirst || p.o.KeepImages { // the latter deploys a file that describes the running services
		return nil
	}
	p.imported, err = p.importedProject(ctx)
	if p.imported == nil {
		return err
	}
	c := inputComparison{had: p.imported, now: DescribeProject(p.stack), in: p.stack.Inputs, allServices: len(p.o.Only) == 0}
	differences := c.differences()
	if len(differences) > 0 {
		// It has no value, and a mask would spoil the command.
		text := fmt.Sprintf("warning: stack %s was imported with other inputs: this deployment %s. To deploy it as before, run `%s`",
			p.stack.Name, strings.Join(differences, ", and "), c.advice())
		p.addWarning(warning.Warning{Code: warning.InputsDiffer, Text: text})
	}
	if len(p.stack.Inputs.Files) == 0 { // as in the web UI
		return nil
	}
	next := c.next(len(differences) > 0)
	next.IdleServices = slices.DeleteFunc(next.GetIdleServices(), func(key string) bool {
		return slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return s.Key == key && !p.leavesOut(s) })
	})
	if !proto.Equal(next, p.imported) {
		p.importedNext = next
	}
	return nil
}

// recordInputs stores what checkInputs has decided.
func (p *Deployment) recordInputs(ctx context.Context) error {
	if p.importedNext == nil {
		return nil
	}
	if _, err := p.skep.SetImportedProject(ctx, p.importedNext); err != nil {
		return fmt.Errorf("record the files of stack %s: %w", p.stack.Name, err)
	}
	return nil
}

// inputComparison compares the record of a stack with the inputs of a deployment.
type inputComparison struct {
	had, now *skepv1.ImportedProject
	in       compose.Inputs
	// allServices is false if the user has selected services, so that profiles make no difference.
	allServices bool
}

// same reports whether a remembered file is one of the deployment: in another copy of the project, or at the same place.
func (c inputComparison) same(had, now string) bool {
	return had == now || imported.Locate(c.had, had) == imported.Locate(c.now, now)
}

// omitted returns the remembered files that the deployment lacks, or has in another order.
func (c inputComparison) omitted(had, now []string) (list []string) {
	for _, file := range had {
		if i := slices.IndexFunc(now, func(other string) bool { return c.same(file, other) }); i >= 0 {
			now = now[i+1:]
		} else {
			list = append(list, file)
		}
	}
	return list
}

// isNew reports whether a file of the deployment is not among the remembered ones.
func (c inputComparison) isNew(had []string, now string) bool {
	return !slices.ContainsFunc(had, func(file string) bool { return c.same(file, now) })
}

// unsupplied returns the variables of an env file that neither the swarm nor the environment replaces.
func (c inputComparison) unsupplied(file *skepv1.ImportedEnvFile) []string {
	return slices.DeleteFunc(slices.Clone(file.GetVariables()), func(name string) bool { return c.in.Supplied[name] })
}

// differences describes what could make the stack another application.
func (c inputComparison) differences() []string {
	if len(c.in.Files) == 0 {
		if n := len(c.had.GetFiles()) + len(c.had.GetEnvFiles()) + len(c.had.GetProfiles()); n > 1 {
			return []string{"has one file in place of all its compose files, env files and profiles"}
		}
		return nil
	}
	list := slices.Concat(c.fileDifferences(), c.envFileDifferences())
	for _, profile := range c.omittedProfiles() {
		list = append(list, "omits the profile "+profile)
	}
	return list
}

func (c inputComparison) fileDifferences() (list []string) {
	for _, file := range c.omitted(c.had.GetFiles(), c.now.GetFiles()) {
		if slices.ContainsFunc(c.now.GetFiles(), func(other string) bool { return c.same(file, other) }) {
			list = append(list, "has "+file+" in another order")
		} else {
			list = append(list, "omits "+file)
		}
	}
	for _, file := range c.now.GetFiles() {
		if c.in.FoundFiles && c.isNew(c.had.GetFiles(), file) {
			list = append(list, "adds "+file+" by default")
		}
	}
	return list
}

func (c inputComparison) envFileDifferences() (list []string) {
	had := imported.EnvFiles(c.had)
	omitted := c.omitted(had, imported.EnvFiles(c.now))
	for _, file := range c.had.GetEnvFiles() {
		if names := c.unsupplied(file); len(names) > 0 && slices.Contains(omitted, file.GetPath()) {
			list = append(list, fmt.Sprintf("omits the env file %s (`skep env set` can store %s in its place)", file.GetPath(), phrase.Few(names)))
		}
	}
	for _, file := range c.now.GetEnvFiles() {
		if names := c.unsupplied(file); len(names) > 0 && len(had) > 0 && c.in.FoundEnvFiles && c.isNew(had, file.GetPath()) {
			list = append(list, fmt.Sprintf("takes %s from %s by default", phrase.Few(names), file.GetPath()))
		}
	}
	return list
}

func (c inputComparison) omittedProfiles() []string {
	return slices.DeleteFunc(slices.Clone(c.had.GetProfiles()), func(profile string) bool {
		return !c.allServices || !slices.Contains(c.in.InactiveProfiles, profile)
	})
}

// advice returns the command with the remembered inputs, for the user's copy of the project if this is one.
func (c inputComparison) advice() string {
	record := proto.CloneOf(c.had)
	if files := c.now.GetFiles(); len(files) > 0 && files[0] == record.GetFiles()[0] {
		record.Directory = c.now.GetDirectory()
	}
	return imported.DeployCommand(record)
}

// next returns the record for later deployments. A file or profile that is only added may be meant for this deployment, so
// the inputs are replaced only if the user accepts differences.
func (c inputComparison) next(differs bool) *skepv1.ImportedProject {
	next := proto.CloneOf(c.had)
	if differs {
		omitted := c.omittedProfiles()
		next.Directory, next.Files, next.EnvFiles = c.now.GetDirectory(), c.now.GetFiles(), c.now.GetEnvFiles()
		next.Profiles = slices.DeleteFunc(next.GetProfiles(), func(profile string) bool { return slices.Contains(omitted, profile) })
		return next
	}
	for _, had := range next.GetEnvFiles() {
		for _, now := range c.now.GetEnvFiles() {
			if c.same(had.GetPath(), now.GetPath()) {
				had.Variables = now.GetVariables()
			}
		}
	}
	return next
}
