package projects_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/projects"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// An operator of shop can name any number of stacks that begin with shop_.
func TestRecordsOfATeamAreBounded(t *testing.T) {
	_, _, state := fixture.Teams(t)
	set := func(user, stack string) error {
		files := []*skepv1.ProjectFile{{Path: strings.Repeat("x", 1000<<10)}}
		_, err := projects.New(state, rand.Reader).SetProjectVolumes(fixture.As(t.Context(), user), &skepv1.ProjectVolumeList{
			Stack: stack, Volumes: []*skepv1.ProjectVolume{{Stack: stack, Name: stack + "_data", Files: files}},
		})
		return err
	}
	for i := range 16 {
		fixture.WantStatus(t, set("anna", fmt.Sprint("shop_", i)), codes.OK, "")
	}
	fixture.WantStatus(t, set("anna", "shop"), codes.ResourceExhausted, "stack shop: the records of project volumes of its team would exceed…")
	fixture.WantStatus(t, set("anna", "shop_0"), codes.OK, "")
	fixture.WantStatus(t, set("bert", "blog"), codes.OK, "")
}
