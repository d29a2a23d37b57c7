package containerd_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
)

// TestDescribedDevices gives containers devices by their names in CDI and as GPUs.
func TestDescribedDevices(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	b := newBench(t, func(c *containerd.Config) { c.CDIDirs = []string{dir} }).withBusybox(t)
	for file, text := range map[string]string{
		"radio.yaml": "cdiVersion: 0.6.0\nkind: acme.com/radio\ndevices:\n- name: fm\n  containerEdits:\n    deviceNodes:\n   " +
			" - {path: /dev/radio, hostPath: /dev/zero}\n    mounts:\n    - {hostPath: " + dir +
			", containerPath: /manual, options: [ro, rbind]}\ncontainerEdits:\n  env: [RADIO=on]\n",
		"gpu.json": `{"cdiVersion":"0.6.0","kind":"nvidia.com/gpu","devices":[{"name":"0","containerEdits":{"env":["GPU0=yes"]}},` +
			`{"name":"1","containerEdits":{"env":["GPU1=yes"]}}]}`,
		"bad.yaml": "kind: nothing",
	} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	info, err := b.Info(context.Background())
	if err != nil || !slices.Equal(info.CDIDevices, []string{"acme.com/radio=fm", "nvidia.com/gpu=0", "nvidia.com/gpu=1"}) {
		t.Errorf("devices %v, %v", info.CDIDevices, err)
	}
	gpu := [][]string{{"gpu"}}
	for _, c := range []struct {
		name    string
		request container.DeviceRequest
		want    string // what it prints, or the error
	}{
		{"by name", container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"acme.com/radio=fm"}}, "radio on 0= 1="},
		{"all GPUs", container.DeviceRequest{Count: -1, Capabilities: gpu}, "none - 0=yes 1=yes"},
		{"one GPU", container.DeviceRequest{DeviceIDs: []string{"1"}, Capabilities: gpu}, "none - 0= 1=yes"},
		{"no GPU", container.DeviceRequest{Capabilities: gpu}, "none - 0= 1="},
		{"three GPUs", container.DeviceRequest{Count: 3, Capabilities: gpu}, `could not select device driver "" with capabilities: [[gpu]]`},
		{
			"an unknown device",
			container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"acme.com/radio=am"}},
			"unresolvable CDI devices acme.com/radio=am",
		},
		{"another driver", container.DeviceRequest{Driver: "tape", Count: 1}, "only GPUs and CDI devices"},
	} {
		id, _, err := b.Create(context.Background(), runtime.CreateOptions{
			Config: &container.Config{
				Image: "busybox", Cmd: []string{
					"sh", "-c", `test -c /dev/radio && test -f /manual/radio.yaml && head -c1 /dev/radio >/dev/null && r=radio; ` +
						`echo ${r:-none} ${RADIO:--} 0=$GPU0 1=$GPU1`,
				},
			},
			HostConfig: &container.HostConfig{
				NetworkMode: "none", Runtime: "runc",
				Resources: container.Resources{DeviceRequests: []container.DeviceRequest{c.request}, BlkioWeight: 300},
			},
		})
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if err := b.Start(context.Background(), id); err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v", c.name, err)
			}
			continue
		}
		b.wait(t, id)
		if got := strings.TrimSpace(b.logs(t, id)); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
