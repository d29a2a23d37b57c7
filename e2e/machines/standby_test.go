package machines

import (
	"bufio"
	"context"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

var roundReport = regexp.MustCompile(`(found|captured|sealed) (\d+) (\w+)\.`)

// TestStandbyPowerLoss cuts the power of a machine that receives a standby copy on ext4. After each boot, the copy must
// be that of a round which is no older than the last acknowledged one.
func TestStandbyPowerLoss(t *testing.T) {
	harness.SkipUnlessFull(t)
	dir := t.TempDir()
	root, image, disk := filepath.Join(dir, "root"), filepath.Join(dir, "initrd"), filepath.Join(dir, "disk")
	const kernel = "../../bin/guest"
	guestRoot(t, root, kernel)
	guestProgram{
		"volumes", "../../internal/worker/runtime/containerd/volumes", "-test.run ^TestRoundsUntilPowerLoss$ -standby-disk /dev/nvme0n1",
	}.add(t, root)
	if err := writeInitrd(image, root); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "mke2fs", "-q", "-t", "ext4", disk, "256M")
	contents, acknowledged := map[int]string{}, 0
	for boot, delay := range []time.Duration{0, 150 * time.Millisecond, 400 * time.Millisecond, 0} {
		out := runUntilPowerLoss(t, delay, append(guestArguments("q35", kernel, image),
			"-drive", "id=disk,if=none,format=raw,file="+disk, "-device", "nvme,drive=disk,serial=standby"))
		if strings.Count(out, "sealed ") < roundsPerBoot || strings.Contains(out, "found ") != (boot > 0) {
			t.Fatalf("boot %d:\n%s", boot, out)
		}
		for _, report := range roundReport.FindAllStringSubmatch(out, -1) {
			switch round, _ := strconv.Atoi(report[2]); report[1] {
			case "captured":
				contents[round] = report[3]
			case "sealed":
				acknowledged = round
			default:
				if t.Logf("boot %d has found round %d", boot, round); round < acknowledged || report[3] != contents[round] {
					t.Fatalf("it has the content %s, want %s and at least round %d", report[3], contents[round], acknowledged)
				}
			}
		}
	}
}

const roundsPerBoot = 3

// runUntilPowerLoss boots a guest, kills it with a delay after its roundsPerBoot rounds, and returns its output.
func runUntilPowerLoss(t *testing.T, delay time.Duration, args []string) string {
	t.Helper()
	ctx, kill := context.WithTimeout(t.Context(), guestBoot)
	defer kill()
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", args...)
	console, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for lines := bufio.NewScanner(console); lines.Scan(); {
		if out.WriteString(lines.Text() + "\n"); strings.Count(out.String(), "sealed ") == roundsPerBoot {
			time.AfterFunc(delay, kill)
		}
	}
	_ = cmd.Wait() // it was killed
	return out.String()
}
