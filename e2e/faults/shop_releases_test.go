package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	shopFirstPassword  = "first+password/1="
	shopSecondPassword = "second+password/2="
)

// deployArgs writes the variables to a file, and returns the arguments that deploy the copy of the example.
func (s *shopSwarm) deployArgs(t *testing.T) []string {
	t.Helper()
	var lines strings.Builder
	for name, value := range s.env {
		lines.WriteString(name + "=" + value + "\n")
	}
	if err := os.WriteFile(filepath.Join(s.dir, ".env"), []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"deploy", "--wait", "--timeout", shopTimeout.String(), "--resolve-image", "never", filepath.Join(s.dir, "compose.yaml")}
}

// edit changes a file of the copy.
func (s *shopSwarm) edit(t *testing.T, name string, change func(string) string) {
	t.Helper()
	path := filepath.Join(s.dir, name)
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(change(string(text))), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// prepareRelease gives the next deployment its number, and a web image of its own that only one manager has.
func (s *shopSwarm) prepareRelease(t *testing.T, release string) {
	t.Helper()
	image := s.python + "-release" + release
	id := s.Docker(t, shopHome, "create", s.python)
	s.Docker(t, shopHome, "commit", "--change", "LABEL release="+release, id, image)
	s.Docker(t, shopHome, "rm", id)
	s.env["RELEASE"], s.env["PYTHON_IMAGE"] = release, image
}

// wantRelease waits until only one release answers, and records the revision that runs it.
func (s *shopSwarm) wantRelease(t *testing.T, release string) {
	t.Helper()
	harness.Eventually(t, shopTimeout, "only release "+release+" answers", func() error {
		requests := s.client.finished(time.Time{})
		if len(requests) < 20 {
			return errors.New("too few requests were answered")
		}
		for _, r := range requests[len(requests)-20:] {
			if r.release != release {
				return harness.Unexpected(r.release, r.err)
			}
		}
		return nil
	})
	s.recordRevision(t, release)
}

func (s *shopSwarm) recordRevision(t *testing.T, release string) {
	t.Helper()
	out, err := s.TrySkep(t, time.Minute, shopHome, "--json", "history", "shop_web")
	var list struct {
		Revisions []struct {
			Number  json.Number `json:"number"`
			Current bool        `json:"current"`
		} `json:"revisions"`
	}
	if err != nil || json.Unmarshal([]byte(out), &list) != nil {
		t.Fatalf("skep history: %v\n%s", err, out)
	}
	for _, r := range list.Revisions {
		if r.Current {
			s.revisions[release] = r.Number.String()
			return
		}
	}
	t.Fatalf("shop_web has no current revision: %s", out)
}

// taskIDs returns the running tasks of services, sorted.
func (s *shopSwarm) taskIDs(t *testing.T, services ...string) []string {
	t.Helper()
	var ids []string
	for _, service := range services {
		up, err := s.Running(t, shopHome, service)
		if err != nil {
			t.Fatal(err)
		}
		for _, one := range up {
			ids = append(ids, one.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// firstDeployment follows the example's README. The other nodes are paused until the database has its node, so that it
// runs on the worker without a constraint that would do the work of skep.stay.
func (s *shopSwarm) firstDeployment(t *testing.T) {
	t.Helper()
	s.Pipe(t, shopHome, "admin-password\n", "secret", "create", "shop_admin_password", "-")
	s.Pipe(t, shopHome, shopFirstPassword+"\n", "secret", "create", "shop_db_password", "-")
	setOthers := func(availability string) {
		for _, n := range s.Nodes {
			if n.Name != shopDBNode {
				s.Docker(t, shopHome, "node", "update", "--availability", availability, n.Name)
			}
		}
	}
	setOthers("pause")
	var output strings.Builder
	deploy := exec.CommandContext(t.Context(), harness.SkepBinary(t),
		append([]string{"-H", "unix://" + s.Node(t, shopHome).Socket}, s.deployArgs(t)...)...)
	deploy.Stdout, deploy.Stderr = &output, &output
	if err := deploy.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- deploy.Wait() }()
	harness.Eventually(t, shopTimeout, "the database is assigned to the worker", func() error {
		tasks, err := s.Tasks(t, shopHome, "shop_db")
		if len(done) > 0 || slices.ContainsFunc(tasks, func(one harness.Task) bool { return one.Node == shopDBNode }) {
			return nil
		}
		return harness.Unexpected(fmt.Sprint(tasks), err)
	})
	setOthers("active")
	if err := <-done; err != nil {
		s.logState(t)
		t.Fatalf("skep deploy: %v\n%s", err, &output)
	}
	if s.postgres.containers() == 0 {
		t.Fatal("the database runs, but the test does not find its processes")
	}
	s.recordRevision(t, "1")
}

func (s *shopSwarm) releaseWithMigration(t *testing.T) {
	s.prepareRelease(t, "2")
	s.edit(t, "schema.sql", func(text string) string { return text + "ALTER TABLE orders ADD COLUMN IF NOT EXISTS note text;\n" })
	s.mustSkep(t, s.deployArgs(t)...)
	s.wantRelease(t, "2")
	s.sql(t, "SELECT count(note) FROM orders") // fails without the column
}

func (s *shopSwarm) unchangedRelease(t *testing.T) {
	// The tasks include the finished migration.
	state := func() string {
		services := []string{"shop_web", "shop_migrate", "shop_db"}
		tasks := strings.Fields(s.Docker(t, shopHome, append([]string{"service", "ps", "-q"}, services...)...))
		slices.Sort(tasks)
		specs := s.Docker(t, shopHome,
			append([]string{"service", "inspect", "--format", "{{json .Spec}} {{json .PreviousSpec}}"}, services...)...)
		return strings.Join(tasks, " ") + "\n" + specs
	}
	before := state()
	s.mustSkep(t, s.deployArgs(t)...)
	if after := state(); after != before {
		t.Errorf("an unchanged release changed tasks or specs\nbefore: %s\nafter: %s", before, after)
	}
}

// brokenRelease deploys an application that cannot start, repeats that as a pipeline would, and rolls back.
func (s *shopSwarm) brokenRelease(t *testing.T) {
	const bug = "import a_module_that_is_missing\n"
	good := s.taskIDs(t, "shop_web")
	s.prepareRelease(t, "3")
	s.edit(t, "app.py", func(text string) string { return bug + text })
	for attempt := 1; attempt <= 2; attempt++ {
		if out, err := s.skep(t, s.deployArgs(t)...); err == nil || !strings.Contains(err.Error(), "shop_web") {
			t.Fatalf("attempt %d: want the deployment to fail and name shop_web, got %v\n%s", attempt, err, out)
		}
		harness.Eventually(t, shopTimeout, "status names shop_web", func() error {
			problems, err := statusProblems(t, s.client.node().Socket)
			if err != nil {
				return err
			}
			return harness.Contains(strings.Join(problems, "; "), "shop_web")
		})
		if now := s.taskIDs(t, "shop_web"); !slices.Equal(now, good) {
			t.Errorf("attempt %d: the running tasks are %v, want %v", attempt, now, good)
		}
	}
	s.edit(t, "app.py", func(text string) string { return strings.TrimPrefix(text, bug) })
	s.mustSkep(t, "rollback", "shop_web")
	s.wantRelease(t, "2")
}

// rotatePassword follows docs/use/database.md. From here on, a web task with the first password cannot start.
func (s *shopSwarm) rotatePassword(t *testing.T) {
	before := s.taskIDs(t, "shop_web")
	s.sql(t, "ALTER ROLE shop PASSWORD '"+shopSecondPassword+"'")
	rotate := exec.CommandContext(t.Context(), harness.SkepBinary(t), "-H", "unix://"+s.Node(t, shopHome).Socket, "secret",
		"rotate", "shop_db_password")
	rotate.Stdin = strings.NewReader(shopSecondPassword + "\n")
	if out, err := rotate.CombinedOutput(); err != nil {
		t.Fatalf("skep secret rotate: %v\n%s", err, out)
	}
	if after := s.taskIDs(t, "shop_web"); slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
		t.Errorf("tasks with the former password still run: before %v, after %v", before, after)
	}
	// Not over loopback, which the official image trusts.
	out, err := s.skep(t, "exec", "-e", "PGPASSWORD="+shopFirstPassword, "shop_db", "psql", "-h", "db", "-U", "shop", "-c", "SELECT 1")
	if err == nil || !strings.Contains(out, "password authentication failed") {
		t.Errorf("login with the former password: %v\n%s", err, out)
	}
	s.wantRelease(t, "2")
}

func (s *shopSwarm) rollBackTo(t *testing.T, release string) {
	t.Helper()
	s.mustSkep(t, "rollback", "shop_web", s.revisions[release])
	s.wantRelease(t, release)
}

// releaseAsUser deploys from another machine as an operator who is restricted to the stack. An administrator then
// rolls the whole stack back.
func (s *shopSwarm) releaseAsUser(t *testing.T) {
	config := t.TempDir()
	file := filepath.Join(config, "ci.dockercontext")
	s.mustSkep(t, "https", "grant", "shop.localhost", "--stack", "shop")
	s.mustSkep(t, "user", "add", "ci", "--role", "operator", "--stack", "shop", "-o", file)
	harness.Run(t, "docker", "--config", config, "context", "import", "ci", file)
	asUser := func(args ...string) (string, error) {
		command := []string{"--net=" + s.netns, "env", "SKEP_HOST=", "DOCKER_CONFIG=" + config, "DOCKER_CONTEXT=ci", harness.SkepBinary(t)}
		return harness.Try(t, shopTimeout+time.Minute, "nsenter", append(command, args...)...)
	}
	harness.Eventually(t, shopTimeout, "the manager serves the user", func() error {
		_, err := asUser("ls")
		return err
	})
	s.prepareRelease(t, "4")
	if out, err := asUser(s.deployArgs(t)...); err != nil {
		t.Fatalf("skep deploy as a restricted user: %v\n%s", err, out)
	}
	s.wantRelease(t, "4")
	s.mustSkep(t, "rollback", "shop")
	s.wantRelease(t, "1")
}

// pruneAndRollBack returns to release 2, whose image neither the current nor the previous revision uses. The rollback
// has to find the image, or to refuse before it changes anything.
func (s *shopSwarm) pruneAndRollBack(t *testing.T) {
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "system", "prune", "--all", "--force")
	}
	out, err := s.skep(t, "rollback", "shop_web", s.revisions["2"], "--plan")
	if err == nil {
		s.rollBackTo(t, "2")
		return
	}
	if !strings.Contains(out, "-release2") {
		t.Fatalf("the plan fails without naming the image: %v\n%s", err, out)
	}
	t.Logf("the rollback is refused: %v", err)
	if out, err := s.skep(t, "rollback", "shop_web", s.revisions["2"]); err == nil {
		t.Errorf("the rollback does what its plan refused: %s", out)
	}
	s.wantRelease(t, "1")
}

// wrongMountPath mounts the database's volume at the parent directory, as later PostgreSQL images want it. This one
// then initializes an empty database in an anonymous volume, which must not serve.
func (s *shopSwarm) wrongMountPath(t *testing.T) {
	const data = "/var/lib/postgresql/data"
	s.Docker(t, shopHome, "service", "update", "--detach", "--mount-rm", data, "--mount-add", "src=shop_data,dst=/var/lib/postgresql", "shop_db")
	s.WantProblem(t, shopHome, shopTimeout, "shop_db", "mount it at "+data+" again")
	s.mustSkep(t, "rollback", "shop_db")
}
