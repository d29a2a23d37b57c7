package storage

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// ledgerStack keeps what a test writes to it.
const ledgerStack = `
services:
  db:
    image: IMAGE
    command: [serve]
    volumes: ["data:/data"]
    deploy:
      labels: {skep.standby: 5s}
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 100ms}
      rollback_config: {monitor: 100ms}
volumes: {data: {}}
`

// ledger is that stack, with its operator.
type ledger struct {
	*harness.Swarm

	project *harness.Project
	owner   *harness.Operator
	laptop  *harness.ExternalHost
	// home and other are the workers. The first has the file /data/orders, and the second its standby.
	home, other string
}

func newLedger(t *testing.T) *ledger {
	t.Helper()
	return newLedgerOn(t, harness.NewSwarm(t, 1, 2))
}

func newLedgerOn(t *testing.T, s *harness.Swarm) *ledger {
	t.Helper()
	l := &ledger{Swarm: s}
	l.LoadImages(t)
	l.laptop = l.NewExternalHost(t)
	l.project, l.owner = l.NewProject(t, "shop", ledgerStack), l.NewOperator(t, l.laptop, "shop")
	l.project.Must(t, "", harness.DeployAndWait)
	l.home = l.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].Node
	l.other = map[string]string{"w1": "w2", "w2": "w1"}[l.home]
	l.ExecInSlots(t, "shop_db", 1, "echo paid >/data/orders")
	wantStandby(t, l.project, l.other)
	return l
}

// run runs a command as the operator, and returns what it prints.
func (l *ledger) run(t *testing.T, command string) string {
	t.Helper()
	out, err := l.owner.Skep(strings.Fields(strings.TrimPrefix(command, "skep "))...)
	if t.Logf("$ %s\n%s", command, out); err != nil {
		t.Fatal(err)
	}
	return out
}

// remedies waits for the problem or note with a code in the operator's status, and returns the last command of each remedy.
func (l *ledger) remedies(t *testing.T, code string) (commands []string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "status has "+code, func() error {
		out, err := l.owner.Skep("--json", "status")
		var status struct{ Overview json.RawMessage }
		overview := new(skepv1.OverviewResponse)
		if err := cmp.Or(err, json.Unmarshal([]byte(out), &status), protojson.Unmarshal(status.Overview, overview)); err != nil {
			return harness.Unexpected(out, err)
		}
		all := slices.Concat(overview.GetDetails(), overview.GetNotes())
		for _, p := range overview.GetDetails() {
			all = append(all, p.GetConsequences()...)
		}
		i := slices.IndexFunc(all, func(p *skepv1.Problem) bool { return p.GetCode() == code })
		if i < 0 {
			return harness.Unexpected(out, nil)
		}
		commands = nil
		for _, r := range all[i].GetRemedies() {
			commands = append(commands, r.GetSteps()[len(r.GetSteps())-1].GetCommand())
		}
		return nil
	})
	l.run(t, "status")
	return commands
}

func (l *ledger) wantOrders(t *testing.T, want string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the task reads "+want, func() error {
		out, _ := l.owner.Skep("exec", "shop_db", "sh", "-c", "cat /data/orders || echo nothing") // the output decides
		return harness.Contains(out, want)
	})
}

// wantHidden waits until the standby's node has a number of hidden copies of the file.
func (l *ledger) wantHidden(t *testing.T, copies int) {
	t.Helper()
	harness.Eventually(t, time.Minute, fmt.Sprintf("node %s has %d standby copies", l.other, copies), func() error {
		found, err := filepath.Glob(filepath.Join(l.Node(t, l.other).Dir, "data/volumes/.transfers/*/[01]/shop_data/_data/orders"))
		if len(found) != copies {
			return harness.Unexpected(fmt.Sprint(found), err)
		}
		return err
	})
}

// giveUp lets the service start empty after the loss of its node, and returns the commands for the kept standby.
func (l *ledger) giveUp(t *testing.T) (restore, remove string) {
	t.Helper()
	l.Dev(t, "kill", l.home, "--containers")
	advised := l.remedies(t, "volume-waiting")
	if want := []string{"", "skep volume failover shop_db.1 --node-is-off", "skep volume release shop_db.1 --ignore-standby"}; !slices.Equal(advised, want) {
		t.Fatalf("status advises %q, want %q", advised, want)
	}
	for _, command := range []string{"volume assign shop_db " + l.other, "volume release shop_db"} {
		if out, err := l.owner.Skep(strings.Fields(command)...); err == nil || !strings.Contains(out+err.Error(), advised[1]) {
			t.Fatalf("skep %s: %v, want a refusal that names the failover:\n%s", command, err, out)
		}
	}
	l.run(t, advised[2])
	l.wantOrders(t, "nothing")
	l.wantHidden(t, 1)
	harness.Eventually(t, time.Minute, "status has its size", func() error { return harness.Contains(l.run(t, "status"), "; it takes ") })
	l.project.Must(t, "", "volume ls", "standby, kept")
	advised = l.remedies(t, "standby-kept")
	return advised[0], advised[1]
}

// TestLastCopyIsRecovered follows the advice of status back to data that an operator has given up.
func TestLastCopyIsRecovered(t *testing.T) {
	harness.SkipUnlessFull(t)
	l := newLedger(t)
	restore, remove := l.giveUp(t)
	stranger := l.NewOperator(t, l.laptop, "blog")
	for _, command := range []string{restore, remove + " --yes"} {
		if out, err := stranger.Skep(strings.Fields(command)[1:]...); err == nil {
			t.Fatalf("the operator of another stack may run %s:\n%s", command, out)
		}
	}
	l.ExecInSlots(t, "shop_db", 1, "echo later >/data/orders")
	l.Dev(t, "kill", l.other)
	l.Dev(t, "start", l.other)
	l.WantReady(t, "m1", l.other)
	l.run(t, restore)
	l.wantOrders(t, "paid")
	l.run(t, "volume revert shop_db")
	l.wantOrders(t, "later")
}

// TestLastCopyIsRecoveredThroughFaults loses the leader and the standby's network while a recovery waits for that node.
func TestLastCopyIsRecoveredThroughFaults(t *testing.T) {
	harness.SkipUnlessFull(t)
	l := newLedgerOn(t, harness.NewSwarm(t, 3, 2))
	restore, _ := l.giveUp(t)
	leader, err := l.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	l.run(t, restore+" --detach")
	l.Dev(t, "cut", l.other)
	l.Dev(t, "kill", leader)
	time.Sleep(10 * time.Second)
	l.Dev(t, "heal", l.other)
	l.Dev(t, "start", leader)
	l.WantManagers(t, 3, l.ByRole("manager"))
	l.wantOrders(t, "paid")
}

func TestLastCopyIsDeletedOnRequest(t *testing.T) {
	harness.SkipUnlessFull(t)
	l := newLedger(t)
	_, remove := l.giveUp(t)
	l.run(t, remove+" --yes")
	l.wantHidden(t, 0)
	l.wantOrders(t, "nothing")
}

func TestFailoverAfterDiskLoss(t *testing.T) {
	harness.SkipUnlessFull(t)
	l := newLedger(t)
	l.Dev(t, "kill", l.home, "--containers")
	volumes := filepath.Join(l.Node(t, l.home).Dir, "data", "volumes")
	if err := errors.Join(os.Rename(volumes, volumes+".lost"), os.Mkdir(volumes, 0o700)); err != nil {
		t.Fatal(err)
	}
	l.Dev(t, "start", l.home)
	l.run(t, l.remedies(t, "standby-available")[1])
	l.wantOrders(t, "paid")
	if out := l.run(t, "status"); strings.Contains(out, "without the former data") {
		t.Error("status reports a loss")
	}
}

func TestRenamedVolumeIsAProblem(t *testing.T) {
	harness.SkipUnlessFull(t)
	l := newLedger(t)
	renamed := strings.NewReplacer(`"data:`, `"db:`, "{data:", "{db:").Replace(ledgerStack)
	l.NewProject(t, "shop", renamed).Must(t, "", harness.DeployAndWait+" --accept")
	l.wantOrders(t, "nothing")
	back := l.remedies(t, "volume-started-empty")[0]
	l.WantProblem(t, "m1", time.Minute, "has started on the new, empty volume shop_db")
	l.run(t, back)
	l.wantOrders(t, "paid")
}
