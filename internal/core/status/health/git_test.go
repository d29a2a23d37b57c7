package health_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestStatesOfCommits(t *testing.T) {
	for _, c := range []struct {
		state            skepv1.GitStatus_State
		error            string
		second           int
		beginning, words string
	}{
		{skepv1.GitStatus_HELD, "db loses its volume", 1, "problem git-commit-held", "`skep git sync --accept shop --commit"},
		{skepv1.GitStatus_WAITING, "no image", 599, "note git-commit-waiting", "no image"},
		{skepv1.GitStatus_WAITING, "no image", 600, "problem git-commit-overdue", "no image"},
		{skepv1.GitStatus_RETRYING, "not YAML", 1, "problem git-commit-failed", "not YAML"},
		{skepv1.GitStatus_DEPLOYED, "", 1, "note git-warnings", "db loses its volume. `skep git hold shop`"},
	} {
		r := &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, ServiceId: "job", Status: &skepv1.GitStatus{
			State: c.state, Error: c.error, ChangedAt: timestamppb.New(at(0)),
			Warnings: warning.ToProto([]warning.Warning{{Code: warning.MountReplaced, Text: "db loses its volume", Protected: true}}),
		}}
		s, err := fixture.NewState(t, &api.Service{Id: "job", Spec: gitsource.JobSpec("shop")}).Update(t.Context(), func(tx *store.Tx) error {
			return errors.Join(gitsource.Records().Put(tx, rand.Reader, "shop", r))
		})
		if err != nil {
			t.Fatal(err)
		}
		report := health.Evaluate(health.Input{State: s}, at(c.second))
		var got []string
		for kind, list := range map[string][]*skepv1.Problem{"problem": report.GetDetails(), "note": report.GetNotes()} {
			for _, p := range list {
				if strings.HasPrefix(p.GetCode(), "git-") {
					got = append(got, kind+" "+p.GetCode()+": "+p.GetText())
				}
			}
		}
		if len(got) != 1 || !strings.HasPrefix(got[0], c.beginning) || !strings.Contains(got[0], c.words) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
