package services

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestDifferencesFromCompose deploys files that rely on Docker Compose, and follows the advice of each message.
func TestDifferencesFromCompose(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	for name, run := range map[string]func(*testing.T, *harness.Swarm){
		"Names": testComposeNames, "Setup": testSetupService, "SlowStart": testSlowStart, "OneAddress": testOneAddress,
		"Dependent": testNeededDependent,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, s)
		})
	}
}

// quickFile returns a compose file whose services can merge the anchor quick.
func quickFile(services string, values ...any) string {
	return "x-quick: &quick {image: " + testimage.V1 + ", init: true, deploy: {update_config: {monitor: 2s}}}\nservices:" +
		fmt.Sprintf(services, values...)
}

// wantAdvice checks that a deployment fails before its timeout, and that it and the service's explanation advise a line.
func wantAdvice(t *testing.T, p *harness.Project, service, line string) {
	t.Helper()
	out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait+" --timeout 1m")...)
	if err == nil || !strings.Contains(out, line) || strings.Contains(out, "timed out") {
		t.Fatalf("the deployment does not end with the advice %s: %v\n%s", line, err, out)
	}
	p.WantProblem(t, "m1", 30*time.Second, service, line)
	p.Must(t, "", "explain "+service, line)
}

func testComposeNames(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "names", quickFile(`
  db: {<<: *quick, command: [serve], container_name: sql, volumes: ["data:/data"]}
  app: *quick
volumes: {data: {}}`))
	p.Must(t, "", harness.DeployAndWait)
	p.Must(t, "", "exec names_app /bin/testapp get http://sql/", "names-db-1")
	p.Must(t, "", harness.DeployAndWait, "unchanged service names_db")
}

func testSetupService(t *testing.T, s *harness.Swarm) {
	const line, services = `restart: "no"`, `
  buckets: {<<: *quick, command: [exit, "0"], %s}
  retried: {<<: *quick, command: [exit, "0"], restart: on-failure}
  policy: {<<: *quick, command: [exit, "0"], restart: always, deploy: {restart_policy: {condition: none}}}`
	p := s.NewProject(t, "setup", quickFile(services, ""))
	wantAdvice(t, p, "setup_buckets", line)
	p.Write(t, "compose.yaml", quickFile(services, line))
	p.Must(t, "", harness.DeployAndWait, "setup_buckets: 1/1 complete", "setup_retried: 1/1 complete", "setup_policy: 1/1 complete")
}

func testSlowStart(t *testing.T, s *harness.Swarm) {
	const line, services = "start_period: 5m", `
  app:
    <<: *quick
    command: [serve, ":80", 4s]
    healthcheck: {test: [CMD, /bin/testapp, get, "http://127.0.0.1/"], interval: 200ms, retries: 1, %s}
    deploy: {restart_policy: {delay: 500ms}, update_config: {monitor: 1s}}`
	p := s.NewProject(t, "slow", quickFile(services, ""))
	wantAdvice(t, p, "slow_app", line)
	p.Write(t, "compose.yaml", quickFile(services, line))
	p.Must(t, "", harness.DeployAndWait)
}

// The network of the stack blog precedes the ingress network, so its address is the first of the host name.
func testOneAddress(t *testing.T, s *harness.Swarm) {
	const line, services = "HOSTNAME: 0.0.0.0", `
  web:
    <<: *quick
    entrypoint: [sh, -c, "exec /bin/testapp serve $$HOSTNAME:80"]
    ports: ["8080:80"]
    environment: {%s}
    deploy: {update_config: {monitor: 3s}}`
	p := s.NewProject(t, "blog", quickFile(services, ""))
	p.Must(t, "", harness.DeployAndWait, "warning: service blog_web: a task listens only at", line)
	p.WantProblem(t, "m1", 30*time.Second, "blog_web", "published port", line)
	p.Must(t, "", "explain blog_web", line)
	p.Write(t, "compose.yaml", quickFile(services, line))
	if out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err != nil || strings.Contains(out, line) {
		t.Fatalf("with the advised line: %v\n%s", err, out)
	}
	p.Must(t, "", "exec blog_web /bin/testapp get http://127.0.0.1/")
}

func testNeededDependent(t *testing.T, s *harness.Swarm) {
	const services = `
  proxy: {<<: *quick, healthcheck: {test: [CMD, /bin/testapp, get, "http://app/"], interval: 1s, timeout: 2s, retries: 100}}
  app: {<<: *quick, command: [serve], depends_on: [%s]}`
	s.NewProject(t, "stalled", quickFile(services, "proxy")).
		Must(t, "", harness.DeployAndWait+" --timeout 30s", "although proxy", "remove proxy from services.app.depends_on")
	s.NewProject(t, "advised", quickFile(services, "")).Must(t, "", harness.DeployAndWait)
}
