package machines

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// debian is an emulated machine with Debian's kernel and systemd. Its disk persists across boots.
type debian struct {
	selinux bool   // it is the variant with an enforcing SELinux policy
	dir     string // of its disk, its kernel and its sockets
	process *exec.Cmd
	conn    net.Conn // to the guest's program that runs commands
	lines   *bufio.Reader
	number  int
	boot    string // the kernel's boot ID
}

// machineBoot is the timeout of a boot, which takes 50 s on a busy host.
const machineBoot = 20 * time.Minute

// newDebian prepares a machine whose second disk has the files that fill writes. variant is passed to tools/machine-image.sh.
func newDebian(t *testing.T, fill func(t *testing.T, dir string), variant ...string) *debian {
	t.Helper()
	harness.SkipUnlessFull(t)
	for _, name := range []string{"qemu-system-x86_64", "mmdebstrap", "mke2fs"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("needs %s: make deps-machines", name)
		}
	}
	out, err := harness.Try(t, 10*time.Minute, "../../tools/machine-image.sh", variant...)
	if err != nil {
		t.Fatalf("make the machine's disk: %v", err)
	}
	image := strings.TrimSpace(out)
	m := &debian{dir: t.TempDir(), selinux: slices.Contains(variant, "selinux")}
	for _, name := range []string{"vmlinuz", "initrd", "disk.raw"} {
		harness.Run(t, "cp", "--sparse=always", filepath.Join(image, name), m.dir)
	}
	files := t.TempDir()
	fill(t, files)
	harness.Run(t, "mke2fs", "-q", "-t", "ext4", "-d", files, filepath.Join(m.dir, "files.raw"), "500M")
	t.Cleanup(m.cut)
	return m
}

// start powers the machine on, with additional arguments for QEMU, and waits until it accepts commands.
func (m *debian) start(t *testing.T, more ...string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(m.dir, name) }
	parameters := "root=/dev/vda rw rootflags=prjquota console=ttyS0 quiet"
	if m.selinux {
		parameters += " security=selinux"
	}
	// It outlives the subtest that starts it.
	m.process = exec.CommandContext(context.WithoutCancel(t.Context()), "qemu-system-x86_64", append([]string{
		"-machine", "q35", "-accel", "tcg", "-cpu", "max", "-smp", "2", "-m", "2048", "-display", "none", "-nodefaults", "-no-user-config",
		"-kernel", at("vmlinuz"), "-initrd", at("initrd"), "-append", parameters,
		"-drive", "format=raw,if=virtio,file=" + at("disk.raw"), "-drive", "format=raw,if=virtio,readonly=on,file=" + at("files.raw"),
		"-netdev", "user,id=lan", "-device", "virtio-net-pci,netdev=lan,romfile=", "-device", "virtio-rng-pci", "-device", "virtio-serial-pci",
		"-chardev", "socket,id=commands,server=on,wait=off,path=" + at("commands"), "-device", "virtserialport,chardev=commands,name=commands",
		"-serial", "file:" + at("console"),
	}, more...)...)
	if err := m.process.Start(); err != nil {
		t.Fatal(err)
	}
	for wait := time.Now().Add(10 * time.Second); m.conn == nil; time.Sleep(50 * time.Millisecond) {
		conn, err := net.Dial("unix", at("commands"))
		if err != nil && time.Now().After(wait) {
			t.Fatal(err)
		}
		if err == nil {
			m.conn, m.lines = conn, bufio.NewReader(conn)
		}
	}
	m.booted(t)
}

// booted waits until the machine accepts commands with a new boot ID.
func (m *debian) booted(t *testing.T) {
	t.Helper()
	for until := time.Now().Add(machineBoot); time.Now().Before(until); time.Sleep(time.Second) {
		// Commands sent to a machine that is shutting down are lost.
		boot, err := m.try("cat /proc/sys/kernel/random/boot_id", 5*time.Second)
		if err == nil && boot != m.boot {
			m.boot = boot
			return
		}
	}
	console, _ := os.ReadFile(filepath.Join(m.dir, "console"))
	t.Fatalf("the machine does not boot:\n%s", console)
}

// cut simulates a power loss.
func (m *debian) cut() {
	if m.conn == nil {
		return
	}
	_ = m.conn.Close()
	_ = m.process.Process.Kill()
	_ = m.process.Wait()
	m.conn = nil
}

// run executes a script on the machine and returns its output. It fails the test if the script fails.
func (m *debian) run(t *testing.T, script string) string {
	t.Helper()
	out, err := m.try("set -e; export HOME=/root DOCKER_HOST=unix:///run/skep/skep.sock\n"+script, 25*time.Minute)
	if err != nil {
		t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return out
}

func (m *debian) try(script string, timeout time.Duration) (string, error) {
	m.number++
	if err := m.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(m.conn, "%d %s\n", m.number, base64.StdEncoding.EncodeToString([]byte(script))); err != nil {
		return "", err
	}
	for {
		line, err := m.lines.ReadString('\n')
		if err != nil {
			return "", err
		}
		var number, status int
		var text string
		if n, _ := fmt.Sscan(line, &number, &status, &text); n < 2 || number != m.number {
			continue // the reply to a command that has timed out
		}
		out, err := base64.StdEncoding.DecodeString(text)
		if err == nil && status != 0 {
			err = errors.New("exit status " + fmt.Sprint(status))
		}
		return strings.TrimSpace(string(out)), err
	}
}
