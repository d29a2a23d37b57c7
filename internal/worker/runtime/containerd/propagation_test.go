package containerd_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// What a container mounts below a shared bind mount reaches the host, and nothing else does.
func TestMountsPropagateOut(t *testing.T) {
	b := newBench(t, nil).withBusybox(t)
	dir := filepath.Join(b.cfg.Root, "shared")
	if err := os.MkdirAll(dir+"/inner", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(dir, dir, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("", dir, "", unix.MS_SHARED, ""); err != nil {
		t.Fatal(err)
	}
	belowSys := func() int {
		list, err := mountinfo.GetMounts(mountinfo.PrefixFilter("/sys"))
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	before := belowSys()
	host := &container.HostConfig{
		CapAdd: []string{"SYS_ADMIN"}, SecurityOpt: []string{"apparmor=unconfined"}, NetworkMode: "host",
		Mounts: []mount.Mount{
			{Type: mount.TypeBind, Source: dir, Target: "/m", BindOptions: &mount.BindOptions{Propagation: mount.PropagationRShared}},
		},
	}
	const script = "busybox mount -t tmpfs none /m/inner && echo inside >/m/inner/f; echo done; exec sleep 1000"
	id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", script}}, host)
	until(t, "the container has mounted", func() bool { return b.logs(t, id) == "done\n" })
	if text, err := os.ReadFile(dir + "/inner/f"); string(text) != "inside\n" {
		t.Errorf("the host reads %q, %v", text, err)
	}
	if after := belowSys(); after != before {
		t.Errorf("the host has %d mounts below /sys, and had %d", after, before)
	}
}
