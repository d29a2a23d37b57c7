package restores

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Since returns what has happened since the backup of a restore, in the stacks of the services that get its data. It has
// only what the snapshot's scope holds, and nothing for a restore under a new name.
func Since(s *store.Snapshot, t *skepv1.VolumeTransfer) *skepv1.ChangesSinceBackup {
	madeAt := t.GetBackup().GetTime().AsTime()
	secrets, jobs := latest{}, latest{}
	stacks, services := affected(s, t.GetSlots())
	for _, service := range services {
		for _, ref := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
			if secret := s.Secret(s.IDByName(model.Secrets, ref.GetSecretName())); secret != nil {
				secrets.note(model.NameOf(secret), secret.GetMeta().GetCreatedAt().AsTime())
			}
		}
		if workload.RunsToCompletion(service.GetSpec()) {
			jobs.noteTasks(s, service)
		}
	}
	// Only events show a return to an earlier value, and the jobs and commands that have been removed.
	for _, e := range timeline.List(s, timeline.Query{Since: madeAt}) {
		_, used := secrets[e.GetSecret()]
		inStack := slices.Contains(stacks, stackname.Key(e.GetStack()))
		switch kind := e.GetType(); {
		case kind == "secret-rotated" && (used || inStack):
			secrets.note(e.GetSecret(), e.GetTime().AsTime())
		case (kind == "job-succeeded" || kind == "job-failed") && inStack:
			jobs.note(e.GetService(), e.GetTime().AsTime())
		}
	}
	return &skepv1.ChangesSinceBackup{Secrets: secrets.after(madeAt), Jobs: jobs.after(madeAt)}
}

// affected returns the stacks of some slots, and their services. A service without a stack stands for itself.
func affected(s *store.Snapshot, slots []*skepv1.Slot) (stacks []string, services []*api.Service) {
	for _, slot := range slots {
		service := volumes.Service(s, slot)
		switch stack := stackname.Key(stackname.OfService(service.GetSpec().GetAnnotations())); {
		case service == nil || slices.Contains(stacks, stack):
		case stack == "":
			services = append(services, service)
		default:
			stacks, services = append(stacks, stack), slices.AppendSeq(services, s.ServicesOfStack(stack))
		}
	}
	return stacks, services
}

// latest has the last time at which each object has changed or run, by name.
type latest map[string]time.Time

func (l latest) note(name string, at time.Time) {
	if at.After(l[name]) {
		l[name] = at
	}
}

// noteTasks notes the tasks of a job that have started.
func (l latest) noteTasks(s *store.Snapshot, job *api.Service) {
	for t := range s.TasksByService(job.GetId()) {
		if model.Started(t) {
			l.note(model.NameOf(job), model.StatusTime(t))
		}
	}
}

func (l latest) after(since time.Time) (list []*skepv1.StackChange) {
	for _, name := range slices.Sorted(maps.Keys(l)) {
		if l[name].After(since) {
			list = append(list, &skepv1.StackChange{Name: name, Time: timestamppb.New(l[name])})
		}
	}
	return list
}
