package services

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestDeployments runs deployments through a manager that does not lead, while their clients and the leader fail.
func TestDeployments(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	m := slices.DeleteFunc(s.ByRole("manager"), func(name string) bool { return name == leader })[0]
	const image = "gated-app:1"
	s.Docker(t, m, "tag", testimage.V1, image)
	s.Docker(t, leader, "tag", testimage.V2, image)
	inspect := func(service, format string) string {
		return s.Docker(t, m, "service", "inspect", "--format", format, service)
	}
	const release = "{{.Spec.TaskTemplate.ContainerSpec.Env}}"

	first, joined := s.DeployGated(t, m, image, 1), s.DeployGated(t, m, image, 1)
	if err := first.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	first.WantExit(t, -1)
	s.Dev(t, "cut", leader)
	time.Sleep(10 * time.Second)
	s.Dev(t, "heal", leader)
	s.OpenGate(t)
	joined.WantExit(t, 0, "joining", "created service gated_web", "gated_web: 1/1 running")
	_, digest, _ := strings.Cut(inspect("gated_web", "{{.Spec.TaskTemplate.ContainerSpec.Image}}"), "@")
	if own := s.Docker(t, m, "image", "inspect", "--format", "{{.RepoDigests}}", image); digest == "" || !strings.Contains(own, digest) {
		t.Errorf("the service has the digest %q, and the manager that received it %s", digest, own)
	}

	interrupted := s.DeployGated(t, m, image, 2)
	s.Dev(t, "kill", m)
	if err := interrupted.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "start", m)
	interrupted.WantExit(t, 130, "not deployed: gated_web")
	if got := inspect("gated_web", release); got != "[RELEASE=1]" {
		t.Errorf("after an interrupt, gated_web has %s", got)
	}
	retry := s.DeployGated(t, m, image, 2)
	s.Dev(t, "kill", m)
	s.Dev(t, "start", m)
	s.OpenGate(t)
	retry.WantExit(t, 0, "unchanged service gated_migrate", "updated service gated_web")
	if out, err := s.Skep(t, m, "history", "gated"); err != nil || !strings.HasPrefix(strings.Split(out, "\n")[1], "2 ") {
		t.Errorf("want two revisions: %v\n%s", err, out)
	}
	s.WantProblem(t, m, time.Minute)
}
