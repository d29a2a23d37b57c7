package standby

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// rig is a swarm whose services run testdata/writer.sh. Each is named after its kind of database, as is its volume.
type rig struct {
	*harness.Swarm

	// manager takes the commands.
	manager string
	acks    string
}

// newRig returns a swarm in which only w1 has the images, and accepts tasks.
func newRig(t *testing.T, managers, workers int, imageScripts ...string) *rig {
	t.Helper()
	harness.SkipUnlessFull(t)
	r := &rig{Swarm: harness.NewSwarm(t, managers, workers), manager: "m1", acks: t.TempDir()}
	if err := os.Chmod(r.acks, 0o777); err != nil {
		t.Fatal(err)
	}
	for _, script := range append(imageScripts, "shop-images.sh") {
		r.Docker(t, "w1", "load", "-i", harness.LastLine(harness.Run(t, "../../tools/"+script))+"/images.tar")
	}
	r.setOtherWorkers(t, "pause")
	return r
}

func (r *rig) setOtherWorkers(t *testing.T, availability string) {
	t.Helper()
	for _, node := range r.ByRole("worker")[1:] {
		r.Docker(t, r.manager, "node", "update", "--availability", availability, node)
	}
}

// create starts the writer of a database with a standby, and further flags of `docker service create`.
func (r *rig) create(t *testing.T, kind, flags string) {
	t.Helper()
	scripts, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}
	image, target := "shop-python:3.11", "/data"
	switch kind {
	case "postgres":
		image, target = "shop-postgres:15", "/var/lib/postgresql/data"
		flags += " -e POSTGRES_DB=test -e POSTGRES_PASSWORD_FILE=/etc/hostname"
	case "mariadb":
		image, target = "mariadb:10.11", "/var/lib/mysql"
		flags += " -e MARIADB_DATABASE=test -e MARIADB_ROOT_PASSWORD=test"
	case "sqlite":
		libraries, _ := filepath.Glob("/usr/lib/*/libsqlite3.so.0") // the pattern is valid
		for _, library := range libraries {
			flags += " --mount type=bind,ro,source=" + library + ",target=" + library
		}
	}
	r.Docker(t, r.manager, strings.Fields(fmt.Sprintf("service create -d --no-resolve-image --name %s -l skep.standby=5s "+
		"--constraint node.role==worker --mount source=%[1]s,target=%s "+
		"--mount source=acks,target=/acks,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=%s "+
		"--mount type=bind,ro,source=%s,target=/test --entrypoint sh %s skep.example/%s /test/writer.sh %[1]s",
		kind, target, r.acks, scripts, flags, image))...)
}

// must runs a skep command, and returns its output.
func (r *rig) must(t *testing.T, command string) string {
	t.Helper()
	out, err := r.TrySkep(t, 5*time.Minute, r.manager, strings.Fields(command)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	return out
}

func (r *rig) query(t *testing.T, command string, result proto.Message) error {
	t.Helper()
	out, err := r.Skep(t, r.manager, strings.Fields("--json "+command)...)
	return errors.Join(err, protojson.Unmarshal([]byte(out), result))
}

// wantStandby waits for a standby copy of a volume that has all writes from before a time.
func (r *rig) wantStandby(t *testing.T, volume string, since time.Time) (found *skepv1.ListedCopy) {
	t.Helper()
	harness.Eventually(t, 3*time.Minute, volume+" has a new standby copy", func() error {
		list := new(skepv1.VolumeOverview)
		err := r.query(t, "volume ls "+volume, list)
		for _, found = range list.GetCopies() {
			if found.GetRole() == skepv1.ListedCopy_STANDBY && found.GetCopiedAt().AsTime().After(since) {
				return nil
			}
		}
		time.Sleep(500 * time.Millisecond) // each request measures all volumes
		status, _ := r.Skep(t, r.manager, "status")
		return harness.Unexpected(status, err)
	})
	return found
}

// ack is an acknowledged row.
type ack struct {
	row int
	at  time.Time
}

// run is one start of a writer.
type run struct {
	// found is the number of rows that it has started with.
	found int
	acks  []ack
}

// runs returns what a writer has reported. It fails the test if a database was damaged or had gaps.
func (r *rig) runs(t *testing.T, kind string) (list []run) {
	t.Helper()
	var uptime unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime); err != nil {
		t.Fatal(err)
	}
	// /proc/uptime rounds down to hundredths of a second.
	boot := time.Now().Add(-time.Duration(uptime.Nano()) + 10*time.Millisecond)
	text, _ := os.ReadFile(filepath.Join(r.acks, kind)) // it is missing at first
	for line := range strings.Lines(string(text[:strings.LastIndex(string(text), "\n")+1])) {
		switch words := strings.Fields(line); {
		case len(words) == 3 && words[1] == words[2]:
			found, _ := strconv.Atoi(words[1])
			list = append(list, run{found: found})
		case len(words) == 2 && len(list) > 0:
			row, _ := strconv.Atoi(words[0])
			at, _ := time.ParseDuration(words[1] + "s")
			list[len(list)-1].acks = append(list[len(list)-1].acks, ack{row, boot.Add(at)})
		default:
			t.Fatalf("%s reports: %s", kind, line)
		}
	}
	return list
}

// wantWrites waits until a writer has acknowledged a row after a time, and returns its runs.
func (r *rig) wantWrites(t *testing.T, kind string, since time.Time) (list []run) {
	t.Helper()
	harness.Eventually(t, 3*time.Minute, kind+" writes", func() error {
		list = r.runs(t, kind)
		if len(list) == 0 || !slices.ContainsFunc(list[len(list)-1].acks, func(a ack) bool { return a.at.After(since) }) {
			return errors.New("no new row")
		}
		return nil
	})
	return list
}

// failOver runs that command, and checks that the database has all rows from before the time that it states. It returns
// the time until the first new row, and the number of lost rows.
func (r *rig) failOver(t *testing.T, kind, flags string) (recovery time.Duration, lost int) {
	t.Helper()
	before, began, transfer := r.runs(t, kind), time.Now(), new(skepv1.VolumeTransfer)
	if err := r.query(t, "volume failover "+kind+" "+flags, transfer); err != nil {
		t.Fatal(err)
	}
	after := r.wantWrites(t, kind, began)
	if len(after) != len(before)+1 {
		t.Fatalf("%s has started %d times", kind, len(after)-len(before))
	}
	last, next, stated := before[len(before)-1], after[len(before)], transfer.GetStandby().GetTime().AsTime()
	for _, a := range last.acks {
		if a.row > next.found && a.at.Before(stated) {
			t.Fatalf("%s has %d rows, but row %d was acknowledged %s before the time of the copy", kind, next.found, a.row, stated.Sub(a.at))
		}
	}
	if next.found <= last.found {
		t.Fatalf("%s has %d rows, and had %d before its last run", kind, next.found, last.found)
	}
	return next.acks[0].at.Sub(began).Round(100 * time.Millisecond), max(0, last.acks[len(last.acks)-1].row-next.found)
}

// deleteOldCopy makes room for a standby on a node that has returned.
func (r *rig) deleteOldCopy(t *testing.T, kind, node string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the old copy is deleted", func() error {
		_, err := r.Skep(t, r.manager, "volume", "rm", "-y", "--node", node, kind)
		return err
	})
}
