// Package anonymous is about the files that tasks write outside the volumes that their users have named. Deployments
// replace anonymous volumes by implicit ones, which are ordinary named volumes with volumespec.ImplicitLabel. The
// files in the remaining ones, and in a task's own layer, end with the task. Nodes measure the files. The package owns
// the records of the paths that users have dismissed; its functions are pure.
package anonymous

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/store"
)

// Layer is the path that stands for the own layer of a task.
const Layer = "/"

// Written sums up the volumes that have files by their path, and sorts them by it. The task IDs are not set.
func Written(volumes []*skepv1.AnonymousVolume) []*skepv1.AnonymousVolume {
	sums := map[string]*skepv1.AnonymousVolume{}
	for _, v := range volumes {
		if sum := sums[v.GetPath()]; v.GetFiles() > 0 {
			sums[v.GetPath()] = &skepv1.AnonymousVolume{
				Path: v.GetPath(), Files: sum.GetFiles() + v.GetFiles(), Bytes: sum.GetBytes() + v.GetBytes(),
				Partial: sum.GetPartial() || v.GetPartial(), EmptyVolumes: v.GetEmptyVolumes(),
				Kept: v.GetKept() && (sum == nil || sum.GetKept()), Example: cmp.Or(sum.GetExample(), v.GetExample()),
			}
		}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b *skepv1.AnonymousVolume) int { return strings.Compare(a.GetPath(), b.GetPath()) })
}

// Describe begins a sentence about what a service has written to one path.
func Describe(service string, v *skepv1.AnonymousVolume) string {
	amount := fmt.Sprintf("%d files", v.GetFiles())
	if v.GetFiles() == 1 {
		amount = "1 file"
	}
	if v.GetPartial() {
		amount = "at least " + amount
	}
	place := "the anonymous volume at " + v.GetPath()
	if v.GetPath() == Layer {
		place = "the container's own file system, such as " + printable.Line(v.GetExample())
	}
	return fmt.Sprintf("service %s has written %s (%s) to %s", service, amount, units.HumanSize(float64(v.GetBytes())), place)
}

// Advice says what to do about the files of a service that end with its tasks.
func Advice(service string) string {
	return "To keep the files, save them with `skep cp` first, and mount a named volume at their path; " +
		"if they are temporary, run `skep volume dismiss " + service + "`"
}

// Running returns the tasks of a service that have started, and that have not been told to stop.
func Running(s *store.Snapshot, serviceID string) []*api.Task {
	return slices.DeleteFunc(slices.Collect(s.TasksByService(serviceID)), func(t *api.Task) bool { return !Runs(t) })
}

// Runs reports whether a task has started, and has not been told to stop. The runs of jobs do not count: their files
// are expected to end with them.
func Runs(t *api.Task) bool {
	state := t.GetStatus().GetState()
	return t.GetDesiredState() == api.TaskState_RUNNING && (state == api.TaskState_STARTING || state == api.TaskState_RUNNING)
}

func records() store.Collection[*skepv1.DismissedPaths] {
	return store.Collection[*skepv1.DismissedPaths]{
		Kind: model.DismissedPathsKind, Description: "the paths at which a service writes disposable files",
	}
}

// Dismissed returns the paths at which a user has declared the files of a service disposable.
func Dismissed(s *store.Snapshot, service string) []string {
	return records().Get(s.Whole(), service).GetPaths()
}

// Dismiss adds to those paths, and deletes the records of services that no longer exist. The
// transaction must not be scoped.
func Dismiss(tx *store.Tx, random io.Reader, service string, paths []string) error {
	s := tx.Snapshot()
	all := slices.Concat(Dismissed(s, service), paths)
	for _, r := range slices.Collect(s.Below(model.DismissedPathsKind)) {
		name := strings.TrimPrefix(model.NameOf(r), model.DismissedPathsKind+"/")
		if r.GetKind() == model.DismissedPathsKind && s.IDByName(model.Services, name) == "" {
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
	}
	slices.Sort(all)
	return records().Put(tx, random, service, &skepv1.DismissedPaths{Paths: slices.Compact(all)})
}
