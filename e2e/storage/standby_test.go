package storage

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// standbyStack writes each number to two volumes. At its start, it saves what it has found in them.
const standbyStack = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c]
    command:
      - |
        trap 'exit 0' TERM
        touch /data/log /index/log; n=$$(busybox wc -l < /data/log)
        echo $$n $$(busybox wc -l < /index/log) > /tmp/found
        while n=$$((n+1)); echo $$n >> /data/log && echo $$n >> /index/log; do busybox sleep 0.02; done
    volumes: ["data:/data", "index:/index"]
    deploy:
      labels: {skep.standby: 5s}
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 100ms}
  reader:
    image: IMAGE
    command: [serve]
    volumes: ["data:/data:ro"]
    deploy: {update_config: {monitor: 100ms}}
volumes: {data: {}, index: {}}
`

var standbyNote = regexp.MustCompile(`standby\s+copy\s+on\s+node\s+(\w+)\s+from\s+(\S+);`)

// wantStandby waits until a node has a standby copy of shop_db that has all writes from before the call.
func wantStandby(t *testing.T, p *harness.Project, node string) {
	t.Helper()
	since := time.Now()
	harness.Eventually(t, time.Minute, "node "+node+" has a new standby copy", func() error {
		out, err := p.Skep(t, "", "explain", "shop_db")
		if found := standbyNote.FindStringSubmatch(out); found != nil && found[1] == node {
			if at, _ := time.Parse(time.RFC3339, found[2]); at.After(since) {
				return nil
			}
		}
		return harness.Unexpected(out, err)
	})
}

// TestStandby follows docs/use/standby.md as the operator of a stack.
func TestStandby(t *testing.T) {
	s := harness.NewSwarm(t, 1, 2)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", standbyStack)
	p.Must(t, "", harness.DeployAndWait)
	host := s.NewExternalHost(t)
	owner, stranger := s.NewOperator(t, host, "shop"), s.NewOperator(t, host, "blog")
	home := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].Node
	other := map[string]string{"w1": "w2", "w2": "w1"}[home]
	oldWrites := func() int {
		data, err := os.ReadFile(filepath.Join(s.Node(t, home).Dir, "data", "volumes", "shop_data", "_data", "log"))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(data), "\n")
	}
	wantRefused := func(user *harness.Operator, command, text string) {
		t.Helper()
		if out, err := user.Skep(strings.Fields(command)...); err == nil || !strings.Contains(out+err.Error(), text) {
			t.Fatalf("skep %s: %v, want a failure with %q:\n%s", command, err, text, out)
		}
	}
	acknowledged := oldWrites()
	wantStandby(t, p, other)
	p.Must(t, "", "volume ls", "standby, copied")
	wantRefused(owner, "volume failover shop_db --node-is-off", "is not down")

	s.Dev(t, "kill", home, "--containers")
	lastWrite := oldWrites()
	s.WantProblem(t, "m1", time.Minute, "`skep volume failover shop_db.1 --node-is-off`", "standby copy on node "+other)
	wantRefused(owner, "volume failover shop_db", "--node-is-off")
	wantRefused(owner, "volume move shop_db", "volume failover shop_db.1")
	if out, _ := p.Skep(t, "", "nodes", "rm", home); !strings.Contains(out, "`skep volume failover shop_data`") { // which is not confirmed
		t.Errorf("skep nodes rm prints:\n%s", out)
	}
	wantRefused(stranger, "volume failover shop_db --node-is-off", "no such service")
	p.Must(t, "", "volume failover shop_db --plan", "shop_data, shop_index to node "+other, "shop_reader.1")
	if out, err := owner.Skep("volume", "failover", "shop_db.1", "--node-is-off"); err != nil {
		t.Fatalf("the failover: %v\n%s", err, out)
	}
	s.WantCopies(t, "shop_data", other+": home, protected: shop_db.1, shop_reader.1", home+": unused, node down: -")
	_, found := s.ExecInSlots(t, "shop_db", 1, "until [ -s /tmp/found ]; do sleep 0.1; done; cat /tmp/found")
	data, _ := strconv.Atoi(strings.Fields(found[0])[0])
	index, _ := strconv.Atoi(strings.Fields(found[0])[1])
	if data < max(acknowledged, 1) || data-index > 1 || index > data {
		t.Errorf("the volumes had %d and %d writes, want at least %d from one instant", data, index, acknowledged)
	}

	s.Dev(t, "start", home)
	s.WantProblem(t, "m1", time.Minute, "has no standby copy", "`skep volume rm --node "+home+" shop_data`")
	if got := oldWrites(); got != lastWrite {
		t.Errorf("the old copy has %d writes, want %d", got, lastWrite)
	}
	p.Must(t, "", "cp --node "+home+" shop_data:/ old-data")
	if data, err := os.ReadFile(filepath.Join(p.Dir, "old-data", "log")); strings.Count(string(data), "\n") != lastWrite {
		t.Errorf("the copy of the old data has %d bytes: %v", len(data), err)
	}
	p.Must(t, "", "volume dismiss shop_db")
	p.Must(t, "", "volume rm -y --node "+home+" shop_data")
	p.Must(t, "", "volume rm -y --node "+home+" shop_index")
	wantStandby(t, p, home)
	s.WantProblem(t, "m1", time.Minute)

	s.Docker(t, "m1", "service", "update", "-d", "--no-resolve-image", "--label-rm", "skep.standby", "shop_db")
	harness.Eventually(t, time.Minute, "all standby copies are deleted", func() error {
		left, err := filepath.Glob(filepath.Join(filepath.Dir(s.Node(t, home).Dir), "*", "data", "volumes", ".transfers", "*", "[01]"))
		if len(left) > 0 {
			return harness.Unexpected(strings.Join(left, "\n"), err)
		}
		return err
	})
}
