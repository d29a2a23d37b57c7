package containerd_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestRedirectedMounts replaces the source of a container's mount with a link to the host, as another container can.
func TestRedirectedMounts(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	outside, allowed := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "f"), []byte("of the host"), 0o600); err != nil {
		t.Fatal(err)
	}
	whole := mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/all"}
	bind := mount.Mount{Type: mount.TypeBind, Source: allowed, Target: "/all"}
	for name, c := range map[string]struct {
		whole, part mount.Mount
		within      string
	}{
		"subpath": {whole: whole, part: mount.Mount{Type: mount.TypeVolume, Source: "vol", VolumeOptions: &mount.VolumeOptions{Subpath: "subpath"}}},
		"bind":    {bind, mount.Mount{Type: mount.TypeBind, Source: allowed + "/bind"}, allowed},
		"device": {bind, mount.Mount{Type: mount.TypeVolume, Source: "disk", VolumeOptions: &mount.VolumeOptions{
			DriverConfig: &mount.Driver{Options: map[string]string{"type": "none", "o": "bind", "device": allowed + "/device"}},
		}}, allowed},
	} {
		t.Run(name, func(t *testing.T) {
			other := func(script string) {
				b.output(t, "cd /all; "+script, container.Config{}, container.HostConfig{Mounts: []mount.Mount{c.whole}})
			}
			other("mkdir -p real; echo own >real/f; busybox ln -s real " + name)
			c.part.Target = "/part"
			id, _, err := b.Create(t.Context(), runtime.CreateOptions{
				Config:     &container.Config{Image: "busybox", Cmd: []string{"cat", "/part/f"}},
				HostConfig: &container.HostConfig{Mounts: []mount.Mount{c.part}}, Within: map[string]string{"/part": c.within},
			})
			if err == nil {
				err = b.Start(t.Context(), id)
			}
			if err != nil {
				t.Fatal(err)
			}
			if b.wait(t, id); b.logs(t, id) != "own\n" || b.copyFrom(t, id, "/part/f")["f"] != "own\n" {
				t.Fatalf("a link that stays inside: %q", b.logs(t, id))
			}
			other("busybox rm " + name + "; busybox ln -s " + outside + " " + name)
			for action, err := range map[string]error{
				"copy from": b.CopyFrom(t.Context(), id, "/part/f", func(*container.PathStat) io.Writer { return io.Discard }),
				"copy to":   b.CopyTo(t.Context(), id, "/part", packed(t, "new", "x"), runtime.CopyOptions{}),
				"start":     b.Start(t.Context(), id),
			} {
				if err == nil || !strings.Contains(err.Error(), "leads out of") {
					t.Errorf("%s: %v", action, err)
				}
			}
		})
	}
}
