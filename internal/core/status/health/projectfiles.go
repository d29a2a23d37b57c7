package health

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// skippedFileNotes names the changes of projects that have not reached the volumes of Skep 1.0.
func skippedFileNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, r := range projectvolumes.Records().List(e.State, "") {
		if len(r.GetSkipped()) == 0 || len(volumes.MountedBy(e.State, r.GetName())) == 0 {
			continue
		}
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.FilesSkipped, Kind: OfSwarm, Subject: "stack " + r.GetStack(),
			Text: fmt.Sprintf("stack %s runs without its changes to %s, because volume %s is filled only once. Below x-skep.files in the "+
				"compose file, declare %q as volume to keep the server's files, or as copy to deploy the project's",
				r.GetStack(), fewQuoted(r.GetSkipped()), r.GetName(), volumespec.ShownPath(r.GetPath())),
		})
	}
	return notes
}

// readOnlyCopyNotes names the read-only copies of the services that keep exiting. The leader does not have their logs, so
// it cannot tell whether a write was the cause.
func readOnlyCopyNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, v := range e.labeled[volumespec.FilesLabel] {
		exits := v.code == problemcode.CrashLoop || slices.ContainsFunc(v.slots, func(s *slot) bool { return s.exited })
		if !exits {
			continue
		}
		if paths := e.copiedPaths(v.record.GetSpec().GetTask().GetContainer()); len(paths) > 0 {
			notes = append(notes, &skepv1.Problem{
				Code: problemcode.ReadOnlyCopy, Kind: OfServices, Names: []string{v.GetName()}, Command: "skep logs " + v.GetName(),
				Text: fmt.Sprintf("service %s has read-only copies of %s. If it exits because it writes there, %s",
					v.GetName(), fewQuoted(paths), volumespec.WritableAdvice),
			})
		}
	}
	return notes
}

// copiedPaths returns the paths in the project of a container's read-only copies.
func (e *evaluation) copiedPaths(c *api.ContainerSpec) (paths []string) {
	add := func(a *api.Annotations, target string) {
		if source := a.GetLabels()[volumespec.FilesSourceLabel]; source != "" && !volumespec.IsArchiveTarget(target) {
			paths = append(paths, source)
		}
	}
	for _, r := range c.GetConfigs() {
		add(e.State.Config(r.GetConfigId()).GetSpec().GetAnnotations(), r.GetFile().GetName())
	}
	for _, r := range c.GetSecrets() {
		add(e.State.Secret(r.GetSecretId()).GetSpec().GetAnnotations(), r.GetFile().GetName())
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// fewQuoted is FewOf for paths of a project, which can have any characters.
func fewQuoted(paths []string) string {
	var quoted []string
	for _, p := range paths {
		quoted = append(quoted, strconv.Quote(volumespec.ShownPath(p)))
	}
	return FewOf(quoted)
}
