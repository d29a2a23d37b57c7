package sched

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

func isGitJob(t *api.Task) bool { return t.GetSpec().GetContainer().GetImage() == model.GitImage }

// gitImage rejects the nodes that cannot run a job of `skep git`. A job runs its node's programs, and outdated ones may
// deploy a commit that must be held.
func gitImage(t *api.Task) filter {
	if !isGitJob(t) {
		return filter{}
	}
	return filter{"Git", plural("the program skep-git is missing or too old on %s"), func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[model.GitLabel] != "" && feature.Supported(n.GetDescription())
	}}
}

// keepGitJob lets a job of `skep git` restart on its last node while no node of its team accepts it. Its stack would
// otherwise get no more commits after the next upgrade or reboot.
func (s *State) keepGitJob(t *api.Task, pipe pipeline) pipeline {
	if !isGitJob(t) {
		return pipe
	}
	at, last := slices.IndexFunc(pipe, func(f filter) bool { return f.name == teamFilter }), s.homes[slotOf(t)].GetNodeId()
	if at < 0 || last == "" {
		return pipe
	}
	for _, n := range s.nodes {
		if pipe.refusedBy(n) < 0 {
			return pipe
		}
	}
	isAllowed := pipe[at].fits
	pipe[at].fits = func(n *node) bool { return n.GetId() == last || isAllowed(n) }
	return pipe
}
