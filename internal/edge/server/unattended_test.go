package server_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// TestMountsWithoutDataOnlyWarn changes the mounts of a service whose tasks have never run.
func TestMountsWithoutDataOnlyWarn(t *testing.T) {
	const file = "{name: shop, services: {%s: {image: db, volumes: [%s]}}, volumes: {data: {}, other: {}}}"
	s := newTeams(t)
	s.wantResult(s.run(fmt.Sprintf(file, "db", "'data:/data'"), deploy.Options{}), "")
	for _, c := range []struct {
		service, mounts string
		want            warning.Code
	}{
		{"db", "'data:/data', 'other:/more'", ""},
		{"pg", "'data:/data'", ""},
		{"db", "'other:/data'", warning.MountReplaced},
		{"pg", "'other:/data'", warning.MountReplaced},
		{"db", "{type: volume, source: data, target: /data, volume: {subpath: v2}}", warning.MountReplaced},
		{"db", "'data:/elsewhere'", warning.MountRemoved},
	} {
		for _, o := range []deploy.Options{{Unattended: true}, {}} {
			o.Prune = true
			d := s.plannedWith(fmt.Sprintf(file, c.service, c.mounts), o)
			err := d.Check(must[*skepv1.StackPlan](t)(d.Plan(s.as("anna"))), "")
			if err != nil {
				t.Errorf("%+v, unattended %t: %v", c, o.Unattended, err)
			}
			if c.want != "" && !slices.ContainsFunc(d.Warnings(), func(w warning.Warning) bool { return w.Code == c.want }) {
				t.Errorf("%+v: got %v", c, d.Warnings())
			}
		}
	}
}

// TestLeaderProtectsMigration: one may begin while the next commit is being built, after the job has looked for it.
func TestLeaderProtectsMigration(t *testing.T) {
	const next = "{name: shop, services: {web: {image: next}}}"
	s := newTeams(t)
	first := s.waiting()
	err := s.run(next, deploy.Options{Unattended: true}).result()
	if deploy.ReasonOf(err) != deployments.JobRunning || s.status() == nil || s.status().Error != "" {
		t.Fatalf("got %v, and the record %+v", err, s.status())
	}
	s.wantResult(s.run(next, deploy.Options{Unattended: true, Force: true}), "")
	s.wantResult(first, "started another one")
}
