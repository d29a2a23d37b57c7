package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	runcoptions "github.com/containerd/containerd/api/types/runc/options"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// sandbox makes the network namespace of a container, with a link to host.
func sandbox(host netns.NsHandle, i int) (netns.NsHandle, error) {
	ns, err := newNS()
	if err != nil {
		return ns, err
	}
	return ns, pair(host, fmt.Sprint("c", i), netip.Prefix{}, ns, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 2)}), 24))
}

// inSandbox puts a container into a network namespace, and sets a spec version that every runtime supports.
func inSandbox(ns netns.NsHandle) oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *oci.Spec) error {
		s.Version = ocispec.Version
		for i, n := range s.Linux.Namespaces {
			if n.Type == specs.NetworkNamespace {
				s.Linux.Namespaces[i].Path = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), ns)
			}
		}
		return nil
	}
}

// plainContainerd is containerd with its own shim and its own client, as in `ctr run`, with Skep's OCI runtime.
type plainContainerd struct {
	cmd    *exec.Cmd
	client *ctd.Client
	image  ctd.Image
	oci    string
	host   netns.NsHandle
	nets   [replicas]netns.NsHandle
	tasks  [replicas]ctd.Task
	boxes  [replicas]ctd.Container
	dir    string
	state  string
}

func (b *bench) startPlainContainerd(ctx context.Context) (_ *plainContainerd, err error) {
	root, err := b.dockerEngine(ctx)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(b.work, onlyContainerd)
	p := &plainContainerd{dir: dir, state: filepath.Join(dir, "x")}
	if err := inMemory(p.state); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.stop())
		}
	}()
	p.oci, err = exec.LookPath("crun")
	if err != nil {
		return nil, err
	}
	p.host, err = newNS()
	if err != nil {
		return nil, err
	}
	socket := filepath.Join(p.state, "c.sock")
	config := fmt.Sprintf("version = 3\nroot = %q\nstate = %q\n[grpc]\naddress = %q\n", filepath.Join(dir, "d"),
		filepath.Join(p.state, "s"), socket)
	file := filepath.Join(dir, "config.toml")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p.cmd = exec.Command(filepath.Join(b.bin, programs.Shim), shim.EnterCommand, filepath.Join(root, "containerd"), "--config", file)
	p.cmd.Env = append(os.Environ(), "PATH="+root+":"+os.Getenv("PATH"))
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	if err := poll(ctx, time.Minute, func() (err error) {
		p.client, err = ctd.New(socket, ctd.WithTimeout(time.Second), ctd.WithDefaultNamespace("bench"))
		return err
	}); err != nil {
		return nil, fmt.Errorf("start containerd: %w", err)
	}
	archive, err := b.imageFile(ctx)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(archive)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if _, err := p.client.Import(ctx, f); err != nil {
		return nil, fmt.Errorf("import image: %w", err)
	}
	p.image, err = p.client.GetImage(ctx, testimage.V1)
	if err != nil {
		return nil, err
	}
	return p, p.image.Unpack(ctx, "overlayfs")
}

func (p *plainContainerd) up(ctx context.Context, name string) error {
	return eachReplica(func(i int) (err error) {
		p.nets[i], err = sandbox(p.host, i)
		if err != nil {
			return err
		}
		id := fmt.Sprint(name, i)
		p.boxes[i], err = p.client.NewContainer(ctx, id,
			ctd.WithNewSnapshot(id, p.image), ctd.WithNewSpec(oci.WithImageConfig(p.image), inSandbox(p.nets[i])),
			ctd.WithRuntime("io.containerd.runc.v2", &runcoptions.Options{BinaryName: p.oci}))
		if err != nil {
			return err
		}
		p.tasks[i], err = p.boxes[i].NewTask(ctx, cio.NullIO)
		if err != nil {
			return err
		}
		return p.tasks[i].Start(ctx)
	})
}

func (p *plainContainerd) down(ctx context.Context, _ string) error {
	return eachReplica(func(i int) error {
		exited, err := p.tasks[i].Wait(ctx)
		if err != nil {
			return err
		}
		if err := p.tasks[i].Kill(ctx, syscall.SIGTERM); err != nil {
			return err
		}
		<-exited
		if _, err := p.tasks[i].Delete(ctx); err != nil {
			return err
		}
		return errors.Join(p.boxes[i].Delete(ctx, ctd.WithSnapshotCleanup), p.nets[i].Close())
	})
}

func (p *plainContainerd) stop() error {
	var errs []error
	if p.client != nil {
		errs = append(errs, p.client.Close())
	}
	if p.cmd != nil && p.cmd.Process != nil {
		errs = append(errs, p.cmd.Process.Signal(syscall.SIGTERM))
		_ = p.cmd.Wait() // it was signaled
	}
	if p.host.IsOpen() {
		errs = append(errs, p.host.Close())
	}
	return errors.Join(append(errs, syscall.Unmount(p.state, syscall.MNT_DETACH))...)
}

// plainRuntime is the OCI runtime alone, on prepared file systems and network namespaces, without supervision, logs or
// container records.
type plainRuntime struct {
	oci   string
	dir   string
	host  netns.NsHandle
	nets  [replicas]netns.NsHandle
	layer string
}

func (b *bench) newPlainRuntime(ctx context.Context) (*plainRuntime, error) {
	p := &plainRuntime{dir: filepath.Join(b.work, onlyRuntime)}
	p.layer = filepath.Join(p.dir, "layer")
	if err := os.MkdirAll(p.layer, 0o755); err != nil {
		return nil, err
	}
	var err error
	p.oci, err = exec.LookPath("crun")
	if err != nil {
		return nil, err
	}
	if err := testimage.Unpack(ctx, p.layer); err != nil {
		return nil, err
	}
	p.host, err = newNS()
	return p, err
}

func (p *plainRuntime) bundle(name string, i int) string {
	return filepath.Join(p.dir, fmt.Sprint(name, i))
}

func (p *plainRuntime) up(ctx context.Context, name string) error {
	return eachReplica(func(i int) (err error) {
		p.nets[i], err = sandbox(p.host, i)
		if err != nil {
			return err
		}
		return p.run(ctx, name, i)
	})
}

// run starts one container.
func (p *plainRuntime) run(ctx context.Context, name string, i int) error {
	bundle := p.bundle(name, i)
	root := filepath.Join(bundle, "rootfs")
	for _, dir := range []string{"rootfs", "upper", "work"} {
		if err := os.MkdirAll(filepath.Join(bundle, dir), 0o755); err != nil {
			return err
		}
	}
	ctx = namespaces.WithNamespace(ctx, "bench")
	spec, err := oci.GenerateSpec(ctx, nil, &containers.Container{ID: fmt.Sprint(name, i)},
		oci.WithProcessArgs("/bin/testapp"), oci.WithRootFSPath(root), inSandbox(p.nets[i]))
	if err != nil {
		return err
	}
	data, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), data, 0o600); err != nil {
		return err
	}
	return apart(func() error {
		layers := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", p.layer, filepath.Join(bundle, "upper"), filepath.Join(bundle, "work"))
		if err := unix.Mount("overlay", root, "overlay", 0, layers); err != nil {
			return fmt.Errorf("mount %s: %w", root, err)
		}
		return p.command(ctx, "run", "--detach", "--bundle", bundle, fmt.Sprint(name, i))
	})
}

func (p *plainRuntime) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, p.oci, append([]string{"--root", filepath.Join(p.dir, "state")}, args...)...)
	if err := cmd.Run(); err != nil { // without pipes, which the container would keep open
		return fmt.Errorf("%s %v: %w", p.oci, args, err)
	}
	return nil
}

func (p *plainRuntime) down(ctx context.Context, name string) error {
	return eachReplica(func(i int) error {
		err := apart(func() error { return p.command(ctx, "delete", "--force", fmt.Sprint(name, i)) })
		return errors.Join(err, p.nets[i].Close(), os.RemoveAll(p.bundle(name, i)))
	})
}

func (p *plainRuntime) stop() error { return p.host.Close() }

// apart runs f, and the programs that it starts, in a mount namespace where crun works (see [shim.EnterCommand]).
// Mounts made by f disappear afterwards, except for containers that use them.
func apart(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends, and its namespace with it
		err := shim.LeaveUnified()
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, "")
		}
		if err == nil {
			err = f()
		}
		done <- err
	}()
	return <-done
}
