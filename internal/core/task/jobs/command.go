package jobs

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/controlled"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

var (
	serviceTemplate = regexp.MustCompile(`\{\{\s*\.Service\.Name\s*\}\}`)
	slotTemplate    = regexp.MustCompile(`\{\{\s*\.Task\.Slot\s*\}\}`)
)

// CommandSpec returns the spec of a job that runs a command once with the settings of a service, but without its ports,
// DNS names and health check. suffix makes its name unique.
func CommandSpec(s *store.Snapshot, service *api.Service, req *skepv1.RunCommandRequest, suffix string) (*api.ServiceSpec, error) {
	spec, name := model.Clone(service.GetSpec()), model.NameOf(service)
	c := spec.GetTask().GetContainer()
	switch {
	case len(req.GetCommand()) == 0:
		return nil, model.Invalidf("no command given")
	case c == nil || workload.OneOffOf(spec.GetAnnotations()) != "":
		return nil, model.Invalidf("service %s has no settings for a command: name a service that runs containers", name)
	}
	if err := checkFence(s, service); err != nil {
		return nil, err
	}
	spec.Annotations = &api.Annotations{Name: workload.OneOffPrefix(name) + suffix, Labels: commandLabels(spec.GetAnnotations())}
	spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	spec.Endpoint, spec.Update, spec.Rollback = nil, nil, nil
	spec.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
	for _, a := range model.NetworksOf(spec) {
		a.Aliases, a.Addresses = nil, nil
	}
	c.Args, c.Hostname, c.Tty, c.OpenStdin, c.Healthcheck = req.GetCommand(), "", false, false, &api.HealthConfig{Test: []string{"NONE"}}
	if req.GetNoEntrypoint() {
		c.Command, c.Args = req.GetCommand(), nil
	}
	for _, m := range c.GetMounts() {
		delete(m.GetVolumeOptions().GetLabels(), volumespec.ImplicitLabel) // a command uses the replica's files, and never renews them
	}
	if err := overrideVariables(c, req.GetEnv()); err != nil {
		return nil, err
	}
	if attach := req.GetAttach(); attach != nil {
		c.OpenStdin, c.Tty = attach.GetInput(), attach.GetTerminal()
		spec.Annotations.Labels[workload.AttachLabel] = workload.AttachValue(attach.GetRows(), attach.GetColumns())
	}
	slot, node := dataOf(s, service)
	for _, m := range c.GetMounts() {
		m.Source = slotTemplate.ReplaceAllLiteralString(serviceTemplate.ReplaceAllLiteralString(m.GetSource(), name),
			strconv.FormatUint(slot, 10))
	}
	if slot > 1 {
		clustervol.ResolveGroups(c.GetMounts(), slices.Collect(clustervol.All(s.Whole())), name, slot)
	}
	if node != "" && !volumes.Follows(service, slot) {
		if spec.GetTask().GetPlacement() == nil {
			spec.Task.Placement = new(api.Placement)
		}
		spec.Task.Placement.Constraints = append(spec.Task.Placement.Constraints, "node.id=="+node)
	}
	return spec, nil
}

// overrideVariables sets variables of a container. Unlike those of a service, their values are no templates.
func overrideVariables(c *api.ContainerSpec, variables []string) error {
	for _, variable := range variables {
		name, value, hasValue := strings.Cut(variable, "=")
		if !hasValue {
			return model.Invalidf("variable %.80s has no value: write NAME=VALUE", name)
		}
		c.Env = slices.DeleteFunc(c.GetEnv(), func(other string) bool { return other == name || strings.HasPrefix(other, name+"=") })
		c.Env = append(c.Env, name+"="+strings.ReplaceAll(value, "{{", `{{"{{"}}`))
	}
	return nil
}

// commandLabels returns the labels of a service that apply to its one-off commands.
func commandLabels(a *api.Annotations) map[string]string {
	kept := map[string]string{workload.RunLabel: a.GetName()}
	dropped := []string{
		workload.RunLabel, workload.AttachLabel, volumespec.StayLabel, netspec.PublishAddressLabel,
		containeropt.OptionLabel("mac-address"), containeropt.OptionLabel("post-start"), containeropt.OptionLabel("pre-stop"),
	}
	for key, value := range maps.All(a.GetLabels()) {
		// Labels of other tools would make proxies route to the command, or add-ons start it again.
		own := model.IsOwn(key) || strings.HasPrefix(key, "com.docker.stack.")
		isOfService := controlled.Label(key) && key != secretenv.Label || // which is part of the environment
			slices.Contains(dropped, key) || strings.HasPrefix(key, routes.Label)
		if (own || usedByTemplate(key)) && !isOfService {
			kept[key] = value
		}
	}
	return kept
}

// usedByTemplate reports whether a label may be meant for a template such as {{.Service.Labels.env}}. The labels of
// other tools have a prefix with a dot.
func usedByTemplate(key string) bool { return !strings.Contains(key, ".") }

// checkFence refuses a command next to a task of a fenced service, or next to another command of it.
func checkFence(s *store.Snapshot, service *api.Service) error {
	if !volumespec.Fenced(service.GetSpec().GetAnnotations()) {
		return nil
	}
	name := model.NameOf(service)
	for t := range s.TasksByService(service.GetId()) {
		state := t.GetStatus().GetState()
		if !model.Terminal(state) && (state >= api.TaskState_ASSIGNED || t.GetDesiredState() <= api.TaskState_COMPLETE) {
			return model.Errorf(model.Precondition, "service %s has the label %s, so no command may run next to its task %s: "+
				"use `skep exec`, or stop the service first", name, volumespec.FenceLabel, t.GetId())
		}
	}
	for other := range s.Services() {
		if workload.OneOffOf(other.GetSpec().GetAnnotations()) == name && Newest(Find(s, other.GetId())).GetEnded() == nil {
			return model.Errorf(model.Precondition, "service %s has the label %s, and its command %s is still running: wait for it",
				name, volumespec.FenceLabel, model.NameOf(other))
		}
	}
	return nil
}

// FencedCommands returns the tasks of a service's one-off commands if the service is fenced, and otherwise nil.
func FencedCommands(s *store.Snapshot, service *api.Service) []*api.Task {
	if !volumespec.Fenced(service.GetSpec().GetAnnotations()) {
		return nil
	}
	var tasks []*api.Task
	for other := range s.Services() {
		if workload.OneOffOf(other.GetSpec().GetAnnotations()) == model.NameOf(service) {
			tasks = slices.AppendSeq(tasks, s.TasksByService(other.GetId()))
		}
	}
	return tasks
}

// dataOf returns the first replica of a service that has data on a node, and that node. Without one, node is "".
func dataOf(s *store.Snapshot, service *api.Service) (slot uint64, node string) {
	if volumes.Tracked(service.GetSpec()) {
		for _, record := range volumes.Replicas(s, model.NameOf(service)) {
			if c := record.GetCurrent(); c != nil {
				return record.GetSlot(), c.GetNodeId()
			}
		}
	}
	if service.GetSpec().GetReplicated() != nil {
		lowest, _ := volumes.SlotRange(s, service)
		return max(1, lowest), ""
	}
	return 0, ""
}
