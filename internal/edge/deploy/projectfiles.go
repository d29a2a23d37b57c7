package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// Conversions returns a line for each bind mount that Prepare has converted.
func (p *Deployment) Conversions() []string { return p.conversions }

// resolveBinds converts the bind mounts of a stack that copies its files, offers that to one that needs it, and reports
// the sources that no node has.
func (p *Deployment) resolveBinds(ctx context.Context) error {
	deployed, err := p.deployedServices(ctx)
	if err != nil {
		return err
	}
	if len(deployed) == 0 {
		if err := p.checkAdoptedName(ctx); err != nil {
			return err
		}
	}
	p.keepImportedSockets(deployed)
	state := p.newProjectState(ctx, deployed)
	found, err := p.findSources(ctx, &state)
	if err != nil {
		return err
	}
	defer p.warnOfDockerWriters(found)
	chosen := p.copiesFiles(state.Services)
	if chosen && p.o.NoCopyFiles {
		return fmt.Errorf("stack %s copies its files, and --copy-files=false cannot undo that: to mount a path of a node, write it as an "+
			"absolute path", p.stack.Name)
	}
	if !chosen {
		chosen, err = p.copiedBeforeRemoval(ctx, &state, found)
		if err != nil {
			return err
		}
	}
	if chosen {
		return p.copyFiles(ctx, state, found, nil)
	}
	if err := p.keepHostDirs(ctx, state.Services, found); err != nil {
		return err
	}
	found.creatable, err = p.creatableDirs(ctx, state.Services, found)
	if err != nil {
		return err
	}
	helped := slices.DeleteFunc(p.absentBinds(found), func(b compose.Bind) bool { return !convertible(b, state, found) })
	if len(helped) == 0 || p.o.NoCopyFiles || len(found.unanswered) > 0 {
		return p.reportAbsent(state, found, nil)
	}
	state.KeepOnNode = true
	if p.o.ConfirmCopy != nil {
		return p.copyFiles(ctx, state, found, p.o.ConfirmCopy)
	}
	if err := p.readVolumes(ctx, &state); err != nil {
		return err
	}
	if _, err := projectfiles.New(ctx, p.stack, state); err != nil {
		defer p.warn(warning.Note, "note: with --copy-files, these must be solved first:\n"+cmp.Or(errors.Unwrap(err), err).Error())
	}
	return p.reportAbsent(state, found, nil)
}

// keepHostDirs keeps services with the directories that the swarm has created. It creates none.
func (p *Deployment) keepHostDirs(ctx context.Context, deployed []swarm.Service, found hostPaths) error {
	var binds []compose.Bind
	for _, b := range p.stack.Binds {
		b.Create = false
		if !b.Relative {
			binds = append(binds, b)
		}
	}
	_, err := p.planHostDirs(ctx, binds, deployed, found)
	return err
}

// copiesFiles reports whether the user has chosen to copy files, now or at an earlier deployment.
func (p *Deployment) copiesFiles(deployed []swarm.Service) bool {
	labeled := func(spec swarm.ServiceSpec) bool { return spec.Labels[volumespec.FilesLabel] == volumespec.FilesCopy }
	return p.o.CopyFiles || p.stack.CopyFiles ||
		slices.ContainsFunc(deployed, func(s swarm.Service) bool { return labeled(s.Spec) }) ||
		slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return labeled(s.Spec) })
}

// copyFiles converts the bind mounts of the stack. It fails if confirm, which may be nil, does.
func (p *Deployment) copyFiles(ctx context.Context, state projectfiles.State, found hostPaths, confirm func([]string) error) error {
	if err := p.readProjectState(ctx, &state); err != nil {
		return err
	}
	plan, err := projectfiles.New(ctx, p.stack, state)
	if err != nil {
		return err
	}
	conversions := plan.Conversions()
	plan.Apply()
	p.project, p.projectVolumes = plan, plan.Records()
	created, err := p.planHostDirs(ctx, p.absoluteBinds(), state.Services, found)
	if err != nil {
		return err
	}
	for _, dir := range created {
		conversions = append(conversions,
			projectfiles.Conversion{Source: dir, Becomes: "a new, empty directory on one node, where its services stay"})
	}
	p.conversions = aligned(conversions)
	if confirm != nil {
		if err := confirm(p.conversions); err != nil {
			return err
		}
		p.lookups.Clear() // the user may have taken a while
	} else {
		for _, line := range p.conversions {
			p.report("%s", line)
		}
	}
	p.warnOf(plan.Warnings()...)
	return p.reportAbsent(state, found, created)
}

// dropJudgedWarnings removes the swarm's warnings about volumes that become copies. The conversion has looked at their
// files, and has warned if that hides data.
func (p *Deployment) dropJudgedWarnings(step *skepv1.PlannedStep) {
	all := warning.OfStep(step)
	isJudged := func(w warning.Warning) bool {
		isOfMount := w.Code == warning.MountRemoved || w.Code == warning.MountReplaced
		return p.project != nil && isOfMount && p.project.Replaces(step.GetName(), w.Target)
	}
	if judged := warning.Filter(all, isJudged); len(judged) > 0 {
		p.muted = append(p.muted, warning.Texts(judged)...)
		step.Warnings, step.WarningDetails = nil, nil
		warning.AddToStep(step, slices.DeleteFunc(all, isJudged))
	}
}

// aligned returns conversions as two columns.
func aligned(conversions []projectfiles.Conversion) (lines []string) {
	width := 0
	for _, c := range conversions {
		width = max(width, len(c.Source))
	}
	for _, c := range conversions {
		lines = append(lines, fmt.Sprintf("%-*s   %s", width, c.Source, c.Becomes))
	}
	return lines
}

// hasSecrets reports whether the swarm has secrets with these values. Only a plan can tell, since no value is read back.
func (p *Deployment) hasSecrets(ctx context.Context, secrets []swarm.SecretSpec) (bool, error) {
	plan, err := p.skep.Plan(ctx, skepclient.PlanRequest{Stack: p.stack.Name, Secrets: secrets})
	if err != nil {
		return false, fmt.Errorf("compare secrets: %w", err)
	}
	return !slices.ContainsFunc(plan.GetSteps(), func(s *skepv1.PlannedStep) bool {
		return s.GetKind() == "secret" && s.GetAction() != specdiff.PlanKeep
	}), nil
}
