package machines

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// The timeouts of a guest of TestMachines. An emulated arm64 guest took 150 s.
const (
	jobBoot = 3 * time.Minute
	jobTest = 12 * time.Minute
)

// TestMachines runs TestBasicSwarm in guests that differ from the host: arm64, arm64 with the 16 KiB pages of a
// Raspberry Pi 5, and the oldest supported kernel. Each uses the kernel, crun and docker client of its Debian release.
func TestMachines(t *testing.T) {
	harness.SkipUnlessFull(t)
	harness.SkepBinary(t)
	const armKernel = "console=ttyAMA0 panic=-1 rdinit=/init quiet"
	for _, m := range []struct {
		name, arch, suite, flavour, qemu string
		args                             []string
	}{
		{
			"arm64", "arm64", "bookworm", "cloud-arm64", "qemu-system-aarch64",
			[]string{"-machine", "virt", "-cpu", "cortex-a72", "-append", armKernel},
		},
		{
			"arm64-16k", "arm64", "trixie", "arm64-16k", "qemu-system-aarch64",
			[]string{"-machine", "virt", "-cpu", "cortex-a76", "-append", armKernel},
		},
		{
			"linux-5.10", "amd64", "bullseye", "cloud-amd64", "qemu-system-x86_64",
			[]string{"-machine", "microvm,acpi=off", "-cpu", "max", "-append", "console=ttyS0 reboot=t panic=-1 rdinit=/init quiet"},
		},
	} {
		t.Run(m.name, func(t *testing.T) {
			qemu, err := exec.LookPath(m.qemu)
			if err != nil {
				t.Skip("needs " + m.qemu)
			}
			from, err := filepath.Abs("../../bin/guest-" + m.name)
			if err != nil {
				t.Fatal(err)
			}
			harness.Run(t, "../../tools/guest-machine.sh", from, m.arch, m.suite, m.flavour)
			image := filepath.Join(t.TempDir(), "initrd")
			jobImage(t, image, from, m.arch)
			out, err := harness.Try(t, jobBoot+jobTest, qemu, append([]string{
				"-accel", "tcg", "-smp", "2", "-m", "2560", "-no-reboot", "-nographic", "-nodefaults", "-serial", "stdio",
				"-kernel", filepath.Join(from, "vmlinuz"), "-initrd", image,
			}, m.args...)...)
			out = strings.ReplaceAll(out, "\r", "")
			if err != nil || !strings.Contains(out, "guest: exit 0 of") || strings.Contains(out, "--- SKIP") {
				t.Fatalf("guest: %v\n%s", err, out)
			}
			for _, line := range regexp.MustCompile(`(?m)^(guest: |\s*--- |\s+platforms_test|\s+(ok|warning|missing|unknown) ).*`).
				FindAllString(out, -1) {
				t.Log(line)
			}
		})
	}
}

// jobImage writes the initramfs of a guest with another kernel or architecture: its own programs from the directory
// from, Skep's programs built for it, and TestBasicSwarm.
func jobImage(t *testing.T, image, from, arch string) {
	t.Helper()
	root := filepath.Join(filepath.Dir(image), "root")
	guestRoot(t, root, from)
	copyTree(t, filepath.Join(from, "root"), root)
	if err := testimage.WriteFor(t.Context(), filepath.Join(root, harness.GuestImages), arch, filepath.Join(root, "bin/busybox")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOARCH", arch)
	t.Setenv("CGO_ENABLED", "0")
	// With an empty cache, a build for another architecture takes longer than harness.Run allows.
	if _, err := harness.Try(t, 20*time.Minute, "go", "build", "-trimpath", "-ldflags", "-s -w",
		"-o", filepath.Join(root, "skep/bin")+"/", "../../cmd/..."); err != nil {
		t.Fatalf("build for %s: %v", arch, err)
	}
	guestProgram{"e2e/machines", ".", "-test.run ^TestBasicSwarm$ -test.timeout " + jobTest.String()}.add(t, root)
	if err := writeInitrd(image, root); err != nil {
		t.Fatal(err)
	}
}

// TestBasicSwarm covers the most common setup: two nodes, an overlay network, a published port and a memory limit.
func TestBasicSwarm(t *testing.T) {
	if _, err := os.Stat(harness.GuestImages); err != nil {
		t.Skip("runs only in the guests of TestMachines")
	}
	out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "check")
	t.Log("\n" + out)
	if err != nil {
		t.Error(err)
	}
	s := harness.NewSwarm(t, 1, 1)
	m := s.ByRole("manager")[0]
	s.LoadImages(t)
	s.Docker(t, m, "network", "create", "-d", "overlay", "inner")
	s.Docker(t, m, "service", "create", "-d", "--name", "api", "--mode", "global", "--network", "inner", "--publish", "8080:80",
		"--limit-memory", "64M", "--env", "GREETING={{.Node.Hostname}}", testimage.V1, "serve", ":80")
	s.WantRunning(t, m, "api", 2, 3*time.Minute)
	s.WantEachReached(t) // by the service's name, on both nodes
	for _, n := range s.Nodes {
		harness.Eventually(t, 2*time.Minute, "the published port answers on "+n.Name, func() error {
			out, err := s.Exec(t, m, "api", "/bin/busybox", "timeout", "20", "/bin/testapp", "get", "http://"+n.Addr+":8080/")
			if err != nil {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	s.Docker(t, m, "service", "rm", "api")
}
