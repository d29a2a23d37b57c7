package quotas

import (
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// use is how much of each amount is used.
type use [amountCount]int64

func (u *use) add(o use, sign int64) {
	for i := range u {
		u[i] += sign * o[i]
	}
}

// message converts the usage to its API form.
func (u use) message() *skepv1.Amounts {
	m := new(skepv1.Amounts)
	for _, a := range Amounts() {
		a.Set(m, &u[a])
	}
	return m
}

// useOf returns a service's usage when all its tasks are running. An update starts additional tasks only if MaxTasks
// allows them.
func useOf(s *store.Snapshot, spec *api.ServiceSpec) use { return useOfTasks(spec, TasksOf(s, spec)) }

// useOfTasks returns the usage of n tasks of a service. Each task counts with the greater of its limit and its
// reservation, or with zero if it has no limit.
func useOfTasks(spec *api.ServiceSpec, n int64) use {
	limit, reserved := spec.GetTask().GetResources().GetLimits(), spec.GetTask().GetResources().GetReservations()
	u := use{Tasks: n, Ports: int64(len(spec.GetEndpoint().GetPorts()))}
	if cpus := cpuLimit(spec); cpus > 0 {
		u[CPUs] = times(n, max(cpus, reserved.GetNanoCpus()))
	}
	if limit.GetMemoryBytes() > 0 {
		u[Memory] = times(n, max(limit.GetMemoryBytes(), reserved.GetMemoryBytes()))
	}
	return u
}

// useOfRun returns the usage of a job's tasks in progress, which keep their settings when the job is updated.
func useOfRun(s *store.Snapshot, service *api.Service) (u use) {
	if !model.IsJob(service.GetSpec()) {
		return u
	}
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState()) {
			u.add(useOfTask(t), 1)
		}
	}
	return u
}

// useOfTask returns what a task uses by its own revision.
func useOfTask(t *api.Task) use {
	return useOfTasks(&api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}, 1)
}

// times multiplies with saturation, so that a sum over many services does not overflow.
func times(n, each int64) int64 {
	const most = 1 << 50
	if each > 0 && n > most/each {
		return most
	}
	return n * each
}

// cpuLimit returns a task's CPU limit in nano-CPUs, or 0 if it is unlimited.
func cpuLimit(spec *api.ServiceSpec) int64 {
	if n := spec.GetTask().GetResources().GetLimits().GetNanoCpus(); n > 0 {
		return n
	}
	o, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels())
	if err != nil || o.CPUQuota <= 0 {
		return 0
	}
	const period = 100_000 // the kernel's default, in µs
	if o.CPUPeriod > 0 {
		return o.CPUQuota * 1e9 / o.CPUPeriod
	}
	return o.CPUQuota * 1e9 / period
}

// TasksOf returns how many tasks a service has at once. A global one has a task on each node that its constraints
// allow, also on one that is down.
func TasksOf(s *store.Snapshot, spec *api.ServiceSpec) int64 {
	const most = 1 << 30
	switch {
	case spec.GetReplicated() != nil:
		return int64(min(spec.GetReplicated().GetReplicas(), most))
	case spec.GetReplicatedJob() != nil && spec.GetReplicatedJob().GetTotalCompletions() == 0 && workload.Scheduled(spec):
		return 1
	case spec.GetReplicatedJob() != nil:
		return int64(min(spec.GetReplicatedJob().GetMaxConcurrent(), spec.GetReplicatedJob().GetTotalCompletions(), most))
	}
	constraints, err := teams.Constraints(s, spec)
	if err != nil {
		return 0 // it gets no tasks
	}
	var n int64
	for node := range s.Nodes() {
		if constraint.MatchAll(constraints, node) {
			n++
		}
	}
	return n
}

// tally sums the usage of a quota's objects.
type tally struct {
	s     *store.Snapshot
	quota Quota
	sum   use
	// mounts counts the mounts of each volume that is shared by name.
	mounts map[string]int64
}

// counted returns the tables whose objects count toward quotas.
func counted() []model.Table {
	return []model.Table{model.Services, model.Networks, model.Secrets, model.Configs}
}

// tallyOf returns the usage of the objects in a snapshot.
func tallyOf(s *store.Snapshot, q Quota) *tally {
	t := &tally{s: s.Whole(), quota: q, mounts: map[string]int64{}}
	for _, table := range counted() {
		for _, o := range q.objects(s, table) {
			t.add(o, 1)
		}
	}
	return t
}

// add counts an object if it belongs to the quota. A sign of -1 takes it out again.
func (t *tally) add(o model.Object, sign int64) {
	if o == nil || secretspec.IsRemoved(o) || !t.quota.holds(model.NameOf(o)) {
		return
	}
	switch o := o.(type) {
	case *api.Network:
		t.sum[Networks] += sign
	case *api.Secret:
		if secretspec.FormerValueOf(o) == "" {
			t.sum[Secrets] += sign
		}
	case *api.Config:
		if o.GetSpec().GetAnnotations().GetLabels()[secretspec.FormerConfigLabel] == "" {
			t.sum[Configs] += sign
		}
	case *api.Service:
		u, run := useOf(t.s, o.GetSpec()), useOfRun(t.s, o)
		if workload.OneOffOf(o.GetSpec().GetAnnotations()) == "" { // a command is removed some time after it has ended
			u[Services] = 1
		}
		u[CPUs], u[Memory] = max(u[CPUs], run[CPUs]), max(u[Memory], run[Memory])
		for _, m := range o.GetSpec().GetTask().GetContainer().GetMounts() {
			t.addMount(m, "", u[Tasks], sign)
			if volumespec.HasStandby(o.GetSpec().GetAnnotations()) && volumespec.IsNodeVolume(m) { // a standby has two directories
				t.addMount(m, "/standby/0", u[Tasks], sign)
				t.addMount(m, "/standby/1", u[Tasks], sign)
			}
		}
		t.sum.add(u, sign)
	}
}

// addMount counts the volumes of a mount that some tasks have. A suffix distinguishes further copies of them.
func (t *tally) addMount(m *api.Mount, suffix string, tasks, sign int64) {
	switch source := m.GetSource(); {
	case m.GetType() != api.Mount_VOLUME && !volumespec.IsClusterMount(m) || imagespec.MountedImage(m) != "":
	case volumespec.IsImplicit(m): // an image's VOLUME does not count with Docker's commands either
	case source == "" || strings.Contains(source, "{{") || source != volumespec.VolumeOrGroup(m): // each task may get its own
		t.sum[Volumes] += sign * tasks
	default:
		before := t.mounts[source+suffix]
		t.mounts[source+suffix] += sign
		t.sum[Volumes] += min(before+sign, 1) - min(before, 1)
	}
}
