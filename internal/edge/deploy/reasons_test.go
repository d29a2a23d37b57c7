package deploy

import (
	"errors"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestRestartReason(t *testing.T) {
	// changes takes names, or for the image its old and new value.
	changes := func(list ...string) (out []*skepv1.SettingChange) {
		for _, what := range list {
			c := &skepv1.SettingChange{What: what, From: "sesame", To: "sesame2"}
			if from, to, isImage := strings.Cut(what, ">"); isImage {
				c = &skepv1.SettingChange{What: "image", From: from, To: to}
			}
			out = append(out, c)
		}
		return out
	}
	for _, c := range []struct {
		step    *skepv1.PlannedStep
		isBuilt bool
		want    string
	}{
		{step: nil},
		{step: &skepv1.PlannedStep{Changes: changes("label a")}},
		{step: &skepv1.PlannedStep{Added: 1, Changes: changes("replicas")}},
		{
			step: &skepv1.PlannedStep{Replaced: 1, Changes: changes("db:1@a>db:1@b", "placement platforms", "label a")},
			want: "restarts: its tag has a new image",
		},
		{step: &skepv1.PlannedStep{Replaced: 1, Changes: changes("db:1>db:1@b")}, want: "restarts: its tag is now pinned to a digest"},
		{step: &skepv1.PlannedStep{RunsAgain: true, Changes: changes("a@a>a@b")}, isBuilt: true, want: "runs again: the build made a new image"},
		{
			step: &skepv1.PlannedStep{Replaced: 1, Canaries: 1, Changes: changes("db:1@a>db:2@b", "rotation of secret pw", "update order")},
			want: "starts canaries: the file names another image; secret pw changed",
		},
		{step: &skepv1.PlannedStep{Replaced: 1, Changes: changes("replicas", "label skep.pid")}, want: "restarts: label skep.pid changed"},
		{
			step: &skepv1.PlannedStep{Added: 1, Changes: changes("command", "environment A", "environment B", "user", "volumes")},
			want: "runs again: command, environment A, environment B and 2 more changed",
		},
	} {
		if got := restartReason(c.step, c.isBuilt); got != c.want {
			t.Errorf("%v: got %q, want %q", c.step, got, c.want)
		}
	}
}

func TestBuildWithoutRegistryNamesNoBuild(t *testing.T) {
	for text, want := range map[string]bool{
		"failed to resolve source metadata for example.test/base:1: connection refused": true,
		"failed to resolve source metadata: cannot pull the Dockerfile frontend":        true,
		"failed to copy: httpReadSeeker: failed to do request":                          true,
		"process did not complete successfully: exit code: 1":                           false,
	} {
		if err := explainBuild(errors.New(text)); strings.Contains(err.Error(), "--no-build") != want {
			t.Error(err)
		}
	}
}
