package releases_test

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// withImage returns the service shop_db with an image as its file names it, and a digest that repeats one digit.
func withImage(written, digit string, m *api.Mount, edits ...func(*api.ServiceSpec)) *api.ServiceSpec {
	spec := writerOf("shop_db", m, append(edits, fixture.WithLabel("com.docker.stack.image", written))...)
	spec.GetTask().GetContainer().Image = written + "@sha256:" + strings.Repeat(digit, 64)
	return spec
}

func labeledVolume(source, key, value string) *api.Mount {
	m := volumeAt(source, "/data")
	m.VolumeOptions = &api.Mount_VolumeOptions{Labels: map[string]string{key: value}}
	return m
}

func TestConsentForImagesAndFiles(t *testing.T) {
	type files = *skepv1.AnonymousVolume
	const implicitName = "shop_db.data.{{.Task.Slot}}"
	keep, fresh := labeledVolume(implicitName, volumespec.ImplicitLabel, "keep"), labeledVolume(implicitName, volumespec.ImplicitLabel, "fresh")
	named, elsewhere := volumeAt("shop_data-{{.Task.Slot}}", "/data"), volumeAt("shop_data-{{.Task.Slot}}", "/other")
	written := &skepv1.AnonymousVolume{Path: "/data", Files: 1, Kept: true}
	unwritten := &skepv1.AnonymousVolume{Path: "/data", Kept: true}
	stray := &skepv1.AnonymousVolume{Path: anonymous.Layer, Files: 1, Example: "/app/app.db", EmptyVolumes: []string{"/data"}}
	answered, follows := fixture.WithLabel(volumespec.KeptFilesLabel, "/data"), fixture.WithLabel(workload.FollowLabel, "1h")
	disposable := fixture.WithLabel(volumespec.StayLabel, "false")
	database := &skepv1.AnonymousVolume{Path: "/data", Files: 1, Kept: true, Example: "/PG_VERSION"}
	own := labeledVolume("shop_new.data.{{.Task.Slot}}", volumespec.ImplicitLabel, "keep")
	moved := func(s *api.ServiceSpec) { s.Task.Placement = &api.Placement{Constraints: []string{"node.id!=home"}} }
	two := func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 }
	renamed := func(s *api.ServiceSpec) { s.Annotations.Name = "shop_pg" }
	env := fixture.WithContainer(func(c *api.ContainerSpec) { c.Env = []string{"A=1"} })
	for name, c := range map[string]struct {
		old, spec        *api.ServiceSpec
		files            files
		built, dismissed bool
		want             warning.Code
	}{
		"an edited image":   {old: withImage("db:1", "1", keep), spec: withImage("db:2", "2", keep), files: written, want: warning.ImageOnFiles},
		"latest on files":   {old: withImage("db", "1", keep), spec: withImage("db", "2", keep), files: written, want: warning.ImageOnFiles},
		"a build":           {withImage("db:1", "1", keep), withImage("db:1", "2", keep), written, true, false, warning.ImageOnFiles},
		"a moved version":   {old: withImage("db:1", "1", keep), spec: withImage("db:1", "2", keep), files: written},
		"the same image":    {old: withImage("db", "1", keep), spec: withImage("db", "1", keep, env), files: written},
		"no files":          {old: withImage("db:1", "1", keep), spec: withImage("db:2", "2", keep), files: unwritten},
		"accepted before":   {old: withImage("db:1", "1", keep, answered), spec: withImage("db:2", "2", keep, answered), files: written},
		"starting fresh":    {old: withImage("db:1", "1", keep), spec: withImage("db:2", "2", fresh), files: written, dismissed: true},
		"files left behind": {old: withImage("db:1", "1", keep), spec: withImage("db:1", "1", named), files: written, want: warning.MountRemoved},
		"none left behind":  {old: withImage("db:1", "1", keep), spec: withImage("db:1", "1", named), files: unwritten},

		"another node":      {old: withImage("db", "1", keep), spec: withImage("db", "1", keep, moved), files: written, want: warning.MountReplaced},
		"no files to leave": {old: withImage("db", "1", keep), spec: withImage("db", "1", keep, moved), files: unwritten},
		"a second database": {old: withImage("db", "1", keep), spec: withImage("db", "1", keep, two), files: database, want: warning.SeveralWriters},
		"a second replica":  {old: withImage("db", "1", keep), spec: withImage("db", "1", keep, two), files: written},
		"a fresh database":  {withImage("db:1", "1", keep), withImage("db:2", "2", fresh), database, false, true, warning.DataDiscarded},
		"a rename":          {old: withImage("db", "1", keep, renamed), spec: withImage("db", "1", own), want: warning.MountReplaced},

		"a stray database": {old: withImage("db", "1", named), spec: withImage("db", "1", named, env), files: stray, want: warning.DataDiscarded},
		"a dismissed one":  {old: withImage("db", "1", named), spec: withImage("db", "1", named, env), files: stray, dismissed: true},
		"a disposable one": {old: withImage("db", "1", named, disposable), spec: withImage("db", "1", named, disposable, env), files: stray},

		"latest on data":    {old: withImage("db:latest", "1", named), spec: withImage("db:latest", "2", named), want: warning.LatestMoved},
		"a registry's port": {old: withImage("host:5000/db", "1", named), spec: withImage("host:5000/db", "2", named), want: warning.LatestMoved},
		"a version on data": {old: withImage("db:17", "1", named), spec: withImage("db:17", "2", named)},
		"an edit to latest": {old: withImage("db:17", "1", named), spec: withImage("db", "2", named)},
		"a build on data":   {old: withImage("db", "1", named), spec: withImage("db", "2", named), built: true},
		"following the tag": {old: withImage("db", "1", named, follows), spec: withImage("db", "2", named, follows)},
		"no VOLUME there":   {old: withImage("db", "1", elsewhere), spec: withImage("db", "2", elsewhere)},
		"not protected":     {old: withImage("db", "1", named, disposable), spec: withImage("db", "2", named, disposable)},
	} {
		t.Run(name, func(t *testing.T) {
			_, o, state := fixture.Teams(t)
			task := &api.Task{
				Id: "task", ServiceId: "db", Slot: 1, NodeId: "home", Spec: c.old.GetTask(), ServiceAnnotations: c.old.GetAnnotations(),
				DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
			}
			if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
				err := errors.Join(volumes.SetProtection(tx, rand.Reader, true), tx.Create(&api.Service{Id: "db", Spec: c.old}), tx.Create(task))
				err = errors.Join(err, tx.Create(fixture.Node("home", api.NodeRole_WORKER, api.NodeStatus_READY)))
				if c.dismissed {
					err = errors.Join(err, anonymous.Dismiss(tx, rand.Reader, "shop_db", []string{c.files.GetPath()}))
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
			plans := releases.NewPlans(o)
			if c.files != nil {
				c.files.TaskId = task.GetId()
				plans.MeasureAnonymous = func(context.Context, []*api.Task) []files { return []files{c.files} }
			}
			step := planOfDatabase(t, plans, c.spec, c.built)
			var got warning.Code
			for _, w := range warning.Filter(warning.OfStep(step), warning.Warning.NeedsConsent) {
				got += w.Code
			}
			if got != c.want || step.GetRefusal() != "" {
				t.Errorf("asks about %q, want %q: %v", got, c.want, step)
			}
		})
	}
}

// planOfDatabase returns the step of shop_db, whose image declares the VOLUME /data.
func planOfDatabase(t *testing.T, plans *releases.Plans, spec *api.ServiceSpec, isBuilt bool) *skepv1.PlannedStep {
	t.Helper()
	plan, err := plans.PlanStack(t.Context(), &skepv1.PlanStackRequest{
		Stack: "shop", Services: fixture.Encoded(t, spec),
		Images: map[string]*skepv1.PlannedImage{"shop_db": {Volumes: []string{"/data"}, OnNodesOnly: isBuilt}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return plan.GetSteps()[slices.IndexFunc(plan.GetSteps(), func(s *skepv1.PlannedStep) bool { return s.GetName() == "shop_db" })]
}

func TestReplicasOfDatabaseMustChoose(t *testing.T) {
	_, o, _ := fixture.Teams(t)
	replicas := func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 }
	for copies, isRefused := range map[string]bool{volumespec.CopiesAuto: true, volumespec.CopiesShared: false, volumespec.CopiesSeparate: false} {
		spec := withImage("db:1", "1", labeledVolume("shop_data", volumespec.CopiesLabel, copies), replicas)
		refusal := planOfDatabase(t, releases.NewPlans(o), spec, false).GetRefusal()
		if (refusal != "") != isRefused || isRefused && !strings.Contains(refusal, volumes.SeparateLabel) {
			t.Errorf("%s: the refusal is %q", copies, refusal)
		}
	}
}
