package upgrade

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// oldApplications is what the upgrade must not disturb: the git stack "tickets" with a standby and the stack "desk",
// both with a copied file and a stored variable, and two users. The old client has made them, and must keep working.
type oldApplications struct {
	*harness.Forge

	u *upgrade
	// files has the users' credentials.
	files    string
	provider *fakeidp.Provider
	tasks    []string
}

const (
	deskStack = `
services:
  web: &idle
    image: IMAGE
    entrypoint: [sleep, "9999"]
    environment: [GREETING]
    volumes: ["./site.conf:/site.conf:ro"]
    stop_signal: SIGKILL
    deploy: {mode: global, update_config: {monitor: 100ms, parallelism: 0}, rollback_config: {monitor: 100ms, parallelism: 0}}
`
	ticketsStack = deskStack + `
  db:
    <<: *idle
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.role==manager]}, labels: {skep.standby: 5s}}
volumes: {data: {}}
`
	deployDesk = " deploy --name desk --resolve-image never --wait --copy-files desk.yaml"
)

func newOldApplications(t *testing.T, u *upgrade, host *harness.ExternalHost) *oldApplications {
	t.Helper()
	a := &oldApplications{Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, host), u: u, files: t.TempDir()}
	a.provider = host.NewProvider(t, filepath.Join(a.files, "ca.pem"))
	url, credentials := a.ServeHTTPS(t)
	a.Push(t, "First release", "compose.yaml", ticketsStack, "desk.yaml", deskStack, "site.conf", "copied")
	a.Sh(t, fmt.Sprintf(`for stack in tickets desk; do %s env set $stack GREETING=hello; done
		%[1]s git add tickets %s%s; %[1]s%[4]s
		%[1]s exec tickets_db sh -c 'echo row >/data/rows'
		cd %[5]s; %[1]s sso add github --issuer %[6]s --ca-file ca.pem
		%[1]s user add keyed --role operator --stack tickets -o keyed
		%[1]s user add ci --role operator --stack tickets --sso github --claim repository_id=4711 -o ci.login`,
		u.old, url, credentials, deployDesk, a.files, a.provider.Issuer))
	a.wantOutside(t, u.old+" login ci.login -o session", "You are user ci")
	a.wantUsers(t)
	wantRounds(t, u, "tickets_db")
	wantNoProblem(t, u.Swarm)
	a.tasks = a.allTasks(t)
	return a
}

// allTasks describes the tasks of both stacks, including those that have ended.
func (a *oldApplications) allTasks(t *testing.T) []string {
	t.Helper()
	return describeTasks(t, a.Swarm, "tickets_web", "tickets_db", "desk_web")
}

// describeTasks returns the IDs and states of all tasks of some services.
func describeTasks(t *testing.T, s *harness.Swarm, services ...string) (list []string) {
	t.Helper()
	for _, service := range services {
		tasks, err := s.Tasks(t, "m1", service)
		if err != nil || len(tasks) == 0 {
			t.Fatalf("%s has no task: %v", service, err)
		}
		for _, task := range tasks {
			state, _, _ := strings.Cut(task.CurrentState, " ")
			list = append(list, strings.Join([]string{service, task.ID, task.DesiredState, state}, " "))
		}
	}
	return slices.Sorted(slices.Values(list))
}

// wantOutside runs a command on a host outside the swarm, as a job of GitHub Actions, until it prints a text.
func (a *oldApplications) wantOutside(t *testing.T, command, text string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, command, func() error {
		out, err := a.Try(t, fmt.Sprintf("nsenter --net=%s env -i -C %s "+
			"ACTIONS_ID_TOKEN_REQUEST_URL='%s' ACTIONS_ID_TOKEN_REQUEST_TOKEN=%s %s",
			a.Host.NetNS, a.files, a.provider.Issuer+fakeidp.GitHubPath, fakeidp.GitHubBearer, command))
		if err != nil {
			return err
		}
		return harness.Contains(out, text)
	})
}

// wantUsers checks the key and the session that 1.0.0 has issued, with both clients.
func (a *oldApplications) wantUsers(t *testing.T) {
	t.Helper()
	for _, client := range []string{a.u.old, a.u.now} {
		for file, user := range map[string]string{"keyed": "user keyed", "session": "user ci (example/shop run 302 by alice)"} {
			a.wantOutside(t, client+" -H "+file+" whoami", user)
			a.wantOutside(t, client+" -H "+file+" exec tickets_db cat /data/rows", "row")
		}
	}
}

// wantUndisturbed deploys the unchanged stacks with both clients, and checks that they still have their first tasks.
func (a *oldApplications) wantUndisturbed(t *testing.T) {
	t.Helper()
	for _, client := range []string{a.u.old, a.u.now} {
		a.Want(t, client+" git sync tickets; "+client+deployDesk, "unchanged service desk_web")
	}
	for _, service := range []string{"tickets_web", "desk_web"} {
		a.wantContent(t, service, "hello copied")
	}
	a.wantUsers(t)
	wantRounds(t, a.u, "tickets_db")
	if now := a.allTasks(t); !slices.Equal(now, a.tasks) {
		t.Errorf("the tasks are %q, and were %q", now, a.tasks)
	}
	wantNoProblem(t, a.Swarm)
}

// wantContent checks the variable and the copied file of a service.
func (a *oldApplications) wantContent(t *testing.T, service, want string) {
	t.Helper()
	a.Want(t, a.u.old+" exec "+service+" sh -c 'echo $GREETING $(cat /site.conf)'", want)
}

func (a *oldApplications) mixed(t *testing.T) {
	t.Helper()
	a.wantUndisturbed(t)
}

func (a *oldApplications) upgraded(t *testing.T) {
	t.Helper()
	old := a.u.old
	a.u.wantNewestLevel()
	a.Sh(t, "skep git sync --plan tickets") // which waits for the new job
	a.wantUndisturbed(t)

	for command, text := range map[string]string{
		"--json status": "tickets_db", "ls": "tickets_db", "ps tickets_db": "running", "history desk_web": "REVISION", "git ls": "tickets",
		"env ls tickets": "GREETING", "explain tickets_db": "standby", "volume ls": "tickets_data", "user ls": "keyed",
	} {
		a.Want(t, old+" "+command, text)
	}
	a.wantOutside(t, old+" login ci.login -o second", "You are user ci")
	a.Push(t, "Second release", "site.conf", "changed")
	a.Sh(t, fmt.Sprintf("%s git sync tickets; %[1]s env set desk GREETING=hi; %[1]s%s", old, deployDesk))
	a.wantContent(t, "tickets_web", "hello changed")
	a.wantContent(t, "desk_web", "hi changed")
	a.Sh(t, old+" rollback desk_web")
	a.wantContent(t, "desk_web", "hello ")
	a.Sh(t, fmt.Sprintf("%s rm desk; %[1]s user rm ci; %[1]s user rm keyed; %[1]s sso rm github", old))
}
