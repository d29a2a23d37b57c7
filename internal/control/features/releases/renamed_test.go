package releases_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// writerOf returns a service of the stack that begins its name, with its own image and one mount.
func writerOf(name string, m *api.Mount, edits ...func(*api.ServiceSpec)) *api.ServiceSpec {
	stack, _, _ := strings.Cut(name, "_")
	spec := fixture.Spec(name, append(edits, fixture.WithLabel(stackname.Label, stack))...)
	c := spec.GetTask().GetContainer()
	c.Image, c.Mounts = name+":1", []*api.Mount{m}
	return spec
}

func volumeAt(source, target string) *api.Mount {
	return &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: target}
}

// TestRenameWithAnotherImage: a deployment without --prune started a second database on the volume of the first.
func TestRenameWithAnotherImage(t *testing.T) {
	type specs = []*api.ServiceSpec
	const refusal, warning = "refused: service shop_pg would write to ", "warned: service shop_pg would write to "
	const waysOut = "deploy with --prune; otherwise put both services into the files"
	data, bind := volumeAt("shop_data", "/data"), &api.Mount{Type: api.Mount_BIND, Source: "/srv/db", Target: "/data"}
	db, pg := writerOf("shop_db", data), writerOf("shop_pg", data)
	stays, disposable := fixture.WithLabel(volumespec.StayLabel, "true"), fixture.WithLabel(volumespec.StayLabel, "false")
	stopped := func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 0 }
	asJob := func(s *api.ServiceSpec) {
		s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		s.Update, s.Rollback = nil, nil
	}
	csi := &api.Mount{Type: api.Mount_CLUSTER, Source: "shop_data", Target: "/data"}
	reads, below := volumeAt("shop_data", "/data"), volumeAt("shop_data", "/data")
	reads.Readonly, below.VolumeOptions = true, &api.Mount_VolumeOptions{Subpath: "other"}
	twin := writerOf("shop_pg", data)
	twin.GetTask().GetContainer().Image = "shop_db:2"
	for name, c := range map[string]struct {
		have, files        specs
		inactive           []string
		prune, git, scoped bool
		want               []string // the beginning of the verdict, and more of it
	}{
		"a rename":         {have: specs{db}, files: specs{pg}, want: []string{refusal + "shop_data beside service shop_db", waysOut}},
		"by an operator":   {have: specs{db}, files: specs{pg}, scoped: true, want: []string{refusal, waysOut}},
		"from git":         {have: specs{db}, files: specs{pg}, git: true, want: []string{refusal, waysOut, "`skep git add` command with --prune"}},
		"with --prune":     {have: specs{db}, files: specs{pg}, prune: true},
		"both in files":    {have: specs{db}, files: specs{db, pg}},
		"with --service":   {have: specs{db}, files: specs{pg}, inactive: []string{"shop_db"}, want: []string{warning}},
		"a job":            {have: specs{db}, files: specs{writerOf("shop_pg", data, asJob)}, want: []string{warning}},
		"a cluster volume": {have: specs{writerOf("shop_db", csi, stays)}, files: specs{writerOf("shop_pg", csi)}, want: []string{refusal}},
		"a trailing slash": {have: specs{db}, files: specs{writerOf("shop_pg", volumeAt("shop_data", "/data/"))}, want: []string{refusal}},
		"another path":     {have: specs{db}, files: specs{writerOf("shop_pg", volumeAt("shop_data", "/import"))}},
		"a reader":         {have: specs{db}, files: specs{writerOf("shop_pg", reads)}},
		"a subdirectory":   {have: specs{db}, files: specs{writerOf("shop_pg", below)}, want: []string{warning}},
		"a stopped one":    {have: specs{writerOf("shop_db", data, stopped)}, files: specs{pg}, want: []string{warning}},
		"not protected":    {have: specs{writerOf("shop_db", data, disposable)}, files: specs{pg}, want: []string{warning, waysOut}},
		"a bind mount":     {have: specs{writerOf("shop_db", bind, stays)}, files: specs{writerOf("shop_pg", bind)}, want: []string{refusal}},
		"in two steps":     {have: specs{db, writerOf("shop_pg", reads)}, files: specs{pg}, want: []string{warning, "data of service shop_db"}},
		"once together":    {have: specs{db, pg}, files: specs{pg}},
		"the same program in a profile": {
			have: specs{db}, files: specs{twin}, inactive: []string{"shop_db"}, prune: true,
			want: []string{refusal, "`skep rm --service shop_db`"},
		},
		"another stack": {have: specs{writerOf("blog_db", data)}, files: specs{pg}, want: []string{warning, "data of service blog_db"}},
	} {
		t.Run(name, func(t *testing.T) {
			operator, o, state := fixture.Teams(t)
			if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
				err := volumes.SetProtection(tx, rand.Reader, true)
				for _, spec := range c.have {
					err = errors.Join(err, tx.Create(&api.Service{Id: spec.GetAnnotations().GetName(), Spec: spec}))
				}
				if c.git {
					err = errors.Join(err, gitsource.Records().Put(tx, rand.Reader, "shop", new(skepv1.GitRecord)))
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
			ctx := t.Context()
			if c.scoped {
				ctx = operator
			}
			plan, err := releases.NewPlans(o).PlanStack(ctx,
				&skepv1.PlanStackRequest{Stack: "shop", Prune: c.prune, Inactive: c.inactive, Services: fixture.Encoded(t, c.files...)})
			if err != nil {
				t.Fatal(err)
			}
			got := verdictOnWriters(plan)
			if (got == "") != (c.want == nil) || c.want != nil && !strings.HasPrefix(got, c.want[0]) {
				t.Fatalf("got %q, want %q", got, c.want)
			}
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("%q lacks %q", got, want)
				}
			}
		})
	}
}

// verdictOnWriters returns the refusals of a plan, and its warnings about a second writer.
func verdictOnWriters(plan *skepv1.StackPlan) string {
	var list []string
	for _, step := range plan.GetSteps() {
		if step.GetAction() == specdiff.PlanRefuse {
			list = append(list, "refused: "+step.GetRefusal())
		}
		for _, text := range step.GetWarnings() {
			if strings.Contains(text, "Two servers") {
				list = append(list, "warned: "+text)
			}
		}
	}
	return strings.Join(list, "\n")
}
