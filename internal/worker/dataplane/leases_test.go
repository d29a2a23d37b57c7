package dataplane

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestDamagedLeases truncates, empties or removes each state file. The next daemon starts, containers keep their
// addresses, and none is allocated twice.
func TestDamagedLeases(t *testing.T) {
	slow.Skip(t)
	disk := func(n *labNode) string { return n.leasesPath() }
	memory := func(n *labNode) string { return n.attachmentsPath() }
	networks := func(n *labNode) string { return n.leasesPath() + ".networks" }
	for name, files := range map[string][]func(*labNode) string{
		"disk": {disk}, "memory": {memory}, "networks": {networks}, "both": {disk, memory}, "all": {disk, memory, networks},
	} {
		for kind, damage := range map[string]func(string) error{
			"cut": func(path string) error { return os.Truncate(path, 10) }, "emptied": func(path string) error { return os.Truncate(path, 0) },
			"removed": os.Remove,
		} {
			t.Run(name+" "+kind, func(t *testing.T) {
				l := newLab(t, 1)
				n := l.nodes[0]
				if _, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "mine"}); err != nil {
					t.Fatal(err)
				}
				plain := runtime.SandboxRequest{
					ContainerID: "plain", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8080}},
				}
				before, err := n.Attach(t.Context(), plain)
				if err != nil {
					t.Fatal(err)
				}
				echo(t, before.NetNS, 80, "plain")
				mine := onBridge(t, n, "member", "mine")
				if err := n.Close(); err != nil {
					t.Fatal(err)
				}
				for _, file := range files {
					if err := damage(file(n)); err != nil {
						t.Fatal(err)
					}
				}
				l.start(n)
				for _, file := range files {
					if _, err := os.Stat(file(n) + ".damaged"); kind != "removed" && err != nil || kind == "removed" && !errors.Is(err, os.ErrNotExist) {
						t.Errorf("%s was not set aside: %v", filepath.Base(file(n)), err)
					}
				}
				// The runtime connects running containers again, as they were.
				after, err := n.Attach(t.Context(), plain)
				if err != nil {
					t.Fatal(err)
				}
				if d := cmp.Diff(before.Endpoint.IPAddress.String(), after.Endpoint.IPAddress.String()); d != "" {
					t.Error(d)
				}
				wantWho(t, n.path, "tcp4", "127.0.0.1:8080", "plain", n.state.Address.Addr().String())
				if name == "all" {
					return // the network is no longer known
				}
				again, err := n.Attach(t.Context(),
					runtime.SandboxRequest{ContainerID: "member", Name: "member", Hostname: "h-member", Mode: "bridge", Overlays: mine.Attached})
				if err != nil {
					t.Fatal(err)
				}
				if d := cmp.Diff(mine.Overlays["mine"].IPAddress.String(), again.Overlays["mine"].IPAddress.String()); d != "" {
					t.Error(d)
				}
				if other := onBridge(t, n, "other", "mine"); other.Overlays["mine"].IPAddress == mine.Overlays["mine"].IPAddress {
					t.Errorf("%s was given to two containers", other.Overlays["mine"].IPAddress)
				}
				l.wantClean()
			})
		}
	}
}
