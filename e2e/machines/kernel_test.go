package machines

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"io/fs"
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

// guestTimeout bounds a guest on a busy host. Without acceleration, a guest is about ten times slower than the host:
// beside two other tests, the data plane's tests take five to eight minutes. It runs at normal priority, or a busy host
// would starve it. Each test program has its own timeout, at which it prints what hangs; this one adds time to boot.
const guestTimeout = guestBoot + guestDataplane + guestSwarmTest

// The parts of guestTimeout.
const (
	guestBoot      = 3 * time.Minute
	guestDataplane = 18 * time.Minute
	guestSwarmTest = 12 * time.Minute
)

// fastKernel turns off what is slow in an emulator, and has no bearing on the tests.
const fastKernel = "mitigations=off no5lvl init_on_alloc=0 hardened_usercopy=off randomize_kstack_offset=off"

// encryptionTests matches the data plane's tests that need the guest's kernel.
const encryptionTests = "^(TestEncrypted|TestClosedEncrypted|TestFastPath|TestESP|TestSCTP|TestIPvlan|TestMacvlan)"

// TestGuestKernel runs the data plane's encryption tests in a virtual machine, and then a swarm that encrypts with ESP.
// Its kernel has WireGuard and ESP, like production hosts, while the test host's may not.
func TestGuestKernel(t *testing.T) {
	harness.SkipUnlessFull(t)
	qemu, err := exec.LookPath("qemu-system-x86_64")
	if err != nil {
		t.Skip("needs qemu-system-x86_64: make deps-machines")
	}
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt-get to fetch Debian's kernel")
	}
	t.Parallel()
	dir := t.TempDir()
	kernel, err := filepath.Abs("../../bin/guest")
	if err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "../../tools/guest-kernel.sh", kernel)
	root := filepath.Join(dir, "root")
	guestRoot(t, root, kernel)
	programs := []guestProgram{
		{"dataplane", "../../internal/worker/dataplane", "-test.run " + encryptionTests + " -test.timeout " + guestDataplane.String()},
		{"xfrm", "../../internal/worker/dataplane/encrypt/esp/xfrm", "-test.run ^TestKernel$"},
		{"e2e/network", "../network", "-test.run ^TestESP$ -test.timeout " + guestSwarmTest.String()},
	}
	guestSwarm(t, root)
	for _, p := range programs {
		p.add(t, root)
	}
	image := filepath.Join(dir, "initrd")
	if err := writeInitrd(image, root); err != nil {
		t.Fatal(err)
	}
	out, err := harness.Try(t, guestTimeout, qemu, guestArguments("microvm,acpi=off", kernel, image)...)
	out = strings.ReplaceAll(out, "\r", "")
	if err != nil || strings.Count(out, "guest: exit 0 of") != len(programs) {
		t.Fatalf("guest: %v\n%s", err, out)
	}
	for _, line := range regexp.MustCompile(`(?m)^(guest: |\s*--- |    (encryption|espcost)_test|\s+esp_test).*`).FindAllString(out, -1) {
		t.Log(line)
	}
	if strings.Contains(out, "--- SKIP") || !strings.Contains(out, "by the kernel's WireGuard") ||
		!strings.Contains(out, "by the kernel's ESP") {
		t.Errorf("the guest skipped tests or did not use the kernel's encryption:\n%s", out)
	}
}

// guestArguments returns QEMU's arguments for a guest that guestRoot has made.
func guestArguments(machine, kernel, initrd string) []string {
	return []string{
		"-machine", machine, "-accel", "tcg", "-cpu", "max", "-smp", "2", "-m", "2560", "-no-reboot", "-nographic", "-nodefaults",
		"-serial", "stdio", "-kernel", filepath.Join(kernel, "vmlinuz"), "-initrd", initrd,
		"-append", "console=ttyS0 reboot=t panic=-1 rdinit=/init quiet " + fastKernel,
	}
}

// guestProgram is a package's tests with arguments.
type guestProgram struct{ name, dir, args string }

// add builds the program into a guest, which runs programs in the order in which they were added.
func (p guestProgram) add(t *testing.T, root string) {
	t.Helper()
	home := filepath.Join(root, "skep", p.name)
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-ldflags", "-s -w", "-o", filepath.Join(home, "guest.test"), p.dir)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	f, err := os.OpenFile(filepath.Join(root, "programs"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := fmt.Fprintf(f, "/skep/%s -test.v %s\n", p.name, p.args); err != nil {
		t.Fatal(err)
	}
}

// guestSwarm adds what a swarm needs: Skep's programs, a runtime with its libraries, the docker client, and the test
// images, which a guest cannot build.
func guestSwarm(t *testing.T, root string) {
	t.Helper()
	harness.SkepBinary(t)
	for _, name := range []string{"skep", "skep-containerd", "containerd-shim-skep-v1", "skep-init", "skep-keeper"} {
		copyTree(t, filepath.Join("../../bin", name), filepath.Join(root, "skep/bin", name))
	}
	for _, name := range []string{"crun", "docker"} {
		path, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		copyTree(t, path, filepath.Join(root, "bin", name))
		libraries, err := harness.Try(t, time.Minute, "ldd", path)
		if err != nil && !strings.Contains(libraries+err.Error(), "not a dynamic executable") {
			t.Fatal(err)
		}
		for _, library := range regexp.MustCompile(`/lib\S+`).FindAllString(libraries, -1) {
			copyTree(t, library, filepath.Join(root, library))
		}
	}
	if err := testimage.Write(t.Context(), filepath.Join(root, harness.GuestImages)); err != nil {
		t.Fatal(err)
	}
}

// guestRoot creates the root file system of a guest: a shell, and the kernel modules for networks, ciphers and
// containers.
func guestRoot(t *testing.T, root, kernel string) {
	t.Helper()
	versions, err := os.ReadDir(filepath.Join(kernel, "modules"))
	if err != nil || len(versions) != 1 {
		t.Fatalf("modules of the guest's kernel: %v, %v", versions, err)
	}
	version := versions[0].Name()
	from, to := filepath.Join(kernel, "modules", version), filepath.Join(root, "lib/modules", version)
	for _, part := range []string{
		"kernel/net/bridge", "kernel/net/802", "kernel/net/llc", "kernel/net/core", "kernel/net/ipv4", "kernel/net/ipv6", "kernel/net/key",
		"kernel/net/netfilter",
		"kernel/net/packet", "kernel/net/sched", "kernel/net/sctp", "kernel/net/xfrm", "kernel/crypto", "kernel/arch/x86/crypto",
		"kernel/arch/arm64/crypto", "kernel/lib", "kernel/drivers/net/veth.ko",
		"kernel/drivers/net/vxlan", "kernel/drivers/net/wireguard", "kernel/drivers/net/tun.ko", "kernel/drivers/net/ipvlan",
		"kernel/drivers/net/macvlan.ko", "kernel/fs/overlayfs",
	} {
		copyTree(t, filepath.Join(from, part), filepath.Join(to, part))
	}
	for _, list := range []string{"modules.order", "modules.builtin", "modules.builtin.modinfo"} {
		copyTree(t, filepath.Join(from, list), filepath.Join(to, list))
	}
	for _, d := range []string{"proc", "sys", "dev", "tmp", "run", "var", "etc", "sbin", "root", "skep/bin", "skep/dataplane", "skep/xfrm"} {
		if err := os.MkdirAll(filepath.Join(root, d), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	copyTree(t, "/bin/busybox", filepath.Join(root, "bin/busybox"))
	copyTree(t, "testdata/init", filepath.Join(root, "init"))
	for _, name := range []string{
		"bin/sh", "bin/mount", "bin/ip", "bin/uname", "bin/chroot", "bin/mkdir", "bin/cut", "sbin/reboot", "sbin/modprobe",
	} {
		if err := os.Symlink("/bin/busybox", filepath.Join(root, name)); err != nil {
			t.Fatal(err)
		}
	}
	harness.Run(t, "busybox", "depmod", "-b", root, version)
}

// copyTree copies a file or directory, if it exists.
func copyTree(t *testing.T, from, to string) {
	t.Helper()
	err := filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, info.Mode().Perm())
	})
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
}

// writeInitrd writes a directory as an initramfs, a cpio archive in the "newc" format.
func writeInitrd(file, root string) error {
	var b bytes.Buffer
	inode := 0
	entry := func(name string, mode uint32, data []byte) {
		inode++
		fmt.Fprintf(&b, "070701%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x", inode, mode, 0, 0, 1, 0, len(data), 0, 0,
			0, 0, len(name)+1, 0)
		pad := func() { b.Write(make([]byte, (4-b.Len()%4)%4)) }
		b.WriteString(name + "\x00")
		pad()
		b.Write(data)
		pad()
	}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		perm := uint32(info.Mode().Perm())
		switch {
		case d.IsDir():
			entry(name, 0o040000|perm, nil)
		case d.Type()&fs.ModeSymlink != 0:
			to, err := os.Readlink(path)
			if err != nil {
				return err
			}
			entry(name, 0o120777, []byte(to))
		default:
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			entry(name, 0o100000|perm, data)
		}
		return nil
	})
	if err != nil {
		return err
	}
	entry("TRAILER!!!", 0, nil)
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	z, err := gzip.NewWriterLevel(f, gzip.BestSpeed)
	if err != nil {
		return err
	}
	if _, err := io.Copy(z, &b); err != nil {
		return err
	}
	if err := z.Close(); err != nil {
		return err
	}
	return f.Close()
}
