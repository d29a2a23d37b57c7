package gitsource

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// ChangedProgram names a setting by which the job of a stack would run other code than that of JobSpec, or trust other
// files. It returns "" if there is none. Version 1.0.0 let operators of the whole swarm make such changes.
//
// Other settings, such as placement, limits and DNS, are an admin's to change. The environment is among them, because
// the job passes none of it to its child processes.
func ChangedProgram(stack string, service *api.Annotations, task *api.TaskSpec) string {
	want, c := JobSpec(stack).GetTask().GetContainer(), task.GetContainer()
	// Only an admin can add or grant a bind mount, and a tmpfs starts empty.
	hasOperatorFiles := func(m *api.Mount) bool { return m.GetType() != api.Mount_BIND && m.GetType() != api.Mount_TMPFS }
	switch {
	case c.GetImage() != want.GetImage():
		return "image"
	case !slices.Equal(c.GetCommand(), want.GetCommand()) || !slices.Equal(c.GetArgs(), want.GetArgs()):
		return "command"
	case c.GetUser() != want.GetUser():
		return "user"
	case len(c.GetHealthcheck().GetTest()) > 1:
		return "health check"
	case hasHooks(service.GetLabels()) || hasHooks(c.GetLabels()):
		return "hooks"
	case slices.ContainsFunc(c.GetMounts(), hasOperatorFiles):
		return "mounts"
	case len(c.GetSecrets())+len(c.GetConfigs()) > 0:
		return "secrets or configs"
	}
	return ""
}

func hasHooks(labels map[string]string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(labels)), containeropt.HoldsHooks)
}

// changedJobError says why a job with a changed setting does not work, and how to repair it.
func changedJobError(stack, setting string) string {
	return "its job " + JobName(stack) + " gets no credentials, because a user has changed its " + setting +
		": an admin can restore it by running `skep git add` again, and should replace the token or deploy key with `skep git rotate`"
}
