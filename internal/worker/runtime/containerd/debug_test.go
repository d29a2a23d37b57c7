package containerd

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/worker/userns"
)

func TestDebugContainerGainsNoPrivilege(t *testing.T) {
	limits := container.Resources{Memory: 64 << 20}
	target := &saved{ID: "t", Config: &container.Config{Hostname: "web"}, Host: &container.HostConfig{
		CapDrop: []string{"ALL"}, ReadonlyRootfs: true, Resources: limits, Mounts: []mount.Mount{{Target: "/data"}},
		SecurityOpt: []string{"seccomp={}", "label=type:web_t", "no-new-privileges=false"},
	}}
	cfg := &container.Config{User: "of-image", Labels: map[string]string{"of": "image"}, Volumes: map[string]struct{}{"/v": {}}}
	host := &container.HostConfig{Privileged: true}
	configureDebug(cfg, host, new(container.Config), target)
	if d := cmp.Diff(&container.Config{Hostname: "web"}, cfg); d != "" {
		t.Error(d)
	}
	want := &container.HostConfig{
		CapDrop: []string{"ALL"}, ReadonlyRootfs: true, Resources: limits, SecurityOpt: []string{"seccomp={}", "no-new-privileges"},
		PidMode: "container:t", NetworkMode: "container:t", UsernsMode: "host", LogConfig: container.LogConfig{Type: "none"}, Init: new(false),
	}
	if d := cmp.Diff(want, host); d != "" {
		t.Error(d)
	}
	if len(target.Host.SecurityOpt) != 3 || target.Host.SecurityOpt[1] != "label=type:web_t" {
		t.Errorf("the target's options were changed to %q", target.Host.SecurityOpt)
	}
	target.UserNS = userns.Mapping{UID: 100000, GID: 100000, Size: 65536}
	if configureDebug(cfg, host, new(container.Config), target); host.UsernsMode != containeropt.UserNSAuto {
		t.Errorf("beside a user namespace, the mode is %q", host.UsernsMode)
	}
}
