package planfmt_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func TestRevisionSteps(t *testing.T) {
	digest := func(digit string) string { return "@sha256:" + strings.Repeat(digit, 64) }
	update := func(name, from, to string) *skepv1.PlannedStep {
		return &skepv1.PlannedStep{Action: "update", Name: name, Changes: []*skepv1.SettingChange{{What: "image", From: from, To: to}}}
	}
	steps := []*skepv1.PlannedStep{
		update("web", "web"+digest("1"), "web"+digest("2")), update("db", "pg:16", "pg:17"),
		{Action: "create", Name: "mail"},
		update("worker", "worker"+digest("3"), "worker"+digest("4")),
		{Action: "create", Name: "cache"},
	}
	const want = "web, worker: new image; db: image: pg:16 → pg:17; create mail, cache"
	if got := planfmt.RevisionSteps(steps, "3f2a91c Add search"); got != want {
		t.Errorf("got %q", got)
	}
	if got := planfmt.RevisionSteps(steps[:1], ""); got != "web: image: web@sha256:111111111111 → web@sha256:222222222222" {
		t.Errorf("without a message: got %q", got)
	}
}
