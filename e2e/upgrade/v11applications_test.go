package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

const billingStack = `
services:
  web:
    image: IMAGE
    environment: [PASSWORD]
    deploy: {mode: global, update_config: {monitor: 100ms, parallelism: 0}, labels: {skep.secret.env: PASSWORD}}
  db:
    image: IMAGE
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==w1]}, labels: {skep.backup: "0 3 * * *"}}
volumes: {data: }
`

// applicationsOfV11 are an imported project and a git stack with a secret variable, both with backups. The client of
// 1.1.0 has made all of them.
type applicationsOfV11 struct {
	*harness.Forge

	u     *upgrade
	tasks []string
}

// TestFromV11KeepsApplications upgrades a healthy swarm of 1.1.0. No task is replaced, status gets no problem, the old
// client keeps working, and the old backups restore.
func TestFromV11KeepsApplications(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, harness.ProgramAt(t, v11Commit), 3, 1)
	u.LoadImages(t)
	project := newOldProject(t, u)
	a := newApplicationsOfV11(t, u)

	for _, node := range []string{"m1", "m2", "m3", "w1"} {
		u.upgradeNode(node)
		u.lead("m1")
		a.wantUndisturbed(t)
	}
	u.wantNewestLevel()
	project.wantSameTasks(t)
	a.wantUndisturbed(t)

	a.wantOldClientWorks(t)
	a.wantRestored(t, u.old, "billing_db", "invoices")
	a.wantRestored(t, u.now, "shop_db", "orders")
}

func newApplicationsOfV11(t *testing.T, u *upgrade) *applicationsOfV11 {
	t.Helper()
	a := &applicationsOfV11{Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u.NewExternalHost(t)), u: u}
	url, credentials := a.ServeHTTPS(t)
	a.Push(t, "First release", "compose.yaml", billingStack)
	a.Sh(t, fmt.Sprintf(`%s env set billing PASSWORD=first-password
		%[1]s git add billing %s%s
		%[1]s exec billing_db sh -c 'printf invoices >/data/table'
		%[1]s volume backup billing_db; %[1]s volume backup shop_db`, u.old, url, credentials))
	a.wantNoProblem(t, u.old)
	a.tasks = a.allTasks(t)
	return a
}

// allTasks describes the tasks of the applications, including those that have ended.
func (a *applicationsOfV11) allTasks(t *testing.T) []string {
	t.Helper()
	return describeTasks(t, a.Swarm, "billing_web", "billing_db", "shop_db", "shop_files")
}

func (a *applicationsOfV11) wantNoProblem(t *testing.T, client string) {
	t.Helper()
	wantOnlyProblems(t, func() (string, error) { return a.Try(t, client+" --json status") })
}

// wantUndisturbed checks with both clients that the swarm is healthy, and that the unchanged commit replaces no task.
func (a *applicationsOfV11) wantUndisturbed(t *testing.T) {
	t.Helper()
	for _, client := range []string{a.u.old, a.u.now} {
		a.wantNoProblem(t, client)
		a.Sh(t, client+" git sync billing")
	}
	if now := a.allTasks(t); !slices.Equal(now, a.tasks) {
		t.Fatalf("the tasks are %q, and were %q", now, a.tasks)
	}
	a.wantPassword(t, "first-password")
}

func (a *applicationsOfV11) wantPassword(t *testing.T, want string) {
	t.Helper()
	a.Want(t, a.u.old+" exec billing_web sh -c 'echo $PASSWORD'", want)
	if spec := a.Docker(t, "m1", "service", "inspect", "billing_web"); strings.Contains(spec, want) {
		t.Errorf("the service's spec has the value of the secret variable:\n%s", spec)
	}
}

func (a *applicationsOfV11) wantOldClientWorks(t *testing.T) {
	t.Helper()
	for command, text := range map[string]string{
		"ls": "shop_files", "ps shop_db": "running", "history billing_web": "REVISION", "git ls": "billing",
		"env ls billing": "PASSWORD", "explain shop_db": "shop_db", "volume ls": "billing_data", "volume target ls": "nas",
	} {
		a.Want(t, a.u.old+" "+command, text)
	}
	a.Sh(t, fmt.Sprintf("%s env set billing PASSWORD=second-password; %[1]s git sync billing", a.u.old))
	a.wantPassword(t, "second-password")
}

// wantRestored overwrites the data of a service, and restores the backup that 1.1.0 has made.
func (a *applicationsOfV11) wantRestored(t *testing.T, client, service, want string) {
	t.Helper()
	a.Sh(t, fmt.Sprintf("%s exec %s sh -c 'printf damaged >/data/table'; %[1]s volume restore %[2]s", client, service))
	if got := a.ExecInTask(t, "m1", service, "cat", "/data/table"); got != want {
		t.Errorf("after the restore, %s has %q, want %q", service, got, want)
	}
}
