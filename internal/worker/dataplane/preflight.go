package dataplane

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
)

// ClientAddressCheck tests whether this host can preserve the source addresses of clients at published ports.
func ClientAddressCheck() checks.Check {
	return checks.Check{
		Name: "client-addresses", Minor: true, For: "tasks see the addresses of their clients at published ports",
		Lost: "tasks see the address of the node that a client reached, instead of the client's", Remedy: "use Linux 5.16 or newer",
		Probe: func(context.Context) error {
			if os.Geteuid() != 0 {
				return checks.ErrUnseen
			}
			answer := make(chan error, 1)
			go func() {
				runtime.LockOSThread() // and never unlocked: the thread ends with its namespace
				answer <- probeReturnPathInNewNamespace()
			}()
			if err := <-answer; err != nil {
				return errors.New("the kernel's nf_tables does not support it")
			}
			return nil
		},
	}
}

func probeReturnPathInNewNamespace() error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return err
	}
	ns, err := netns.Get()
	if err != nil {
		return err
	}
	defer ns.Close() //nolint:errcheck // read-only
	return mesh.ProbeReturnPath(ns)
}

// FirewallChecks report how the host's other firewalls would treat packets of containers and other nodes, for a node
// that stores its leases in dir. The node need not be running. The checks are read-only.
func FirewallChecks(dir string) []checks.Check {
	probe := func(found func(*firewall.Others) string) func(context.Context) error {
		return func(context.Context) error {
			others, err := evaluateFirewalls(dir)
			switch {
			case err != nil || found(others) == "":
				return err
			case others.Command() != "":
				return checks.WithRemedy(errors.New(found(others)), "run `"+others.Command()+"`")
			}
			return errors.New(found(others))
		}
	}
	remedy := "run `" + firewall.AllowCommand + "` once the node runs"
	return []checks.Check{
		{
			Name: "firewall", For: "no rule drops packets of containers", Probe: probe((*firewall.Others).Blocked),
			Lost: "containers will not reach other machines, or published ports will not answer", Remedy: remedy,
		},
		{
			Name: "firewall-ports", For: "no rule drops packets to the swarm's ports", Probe: probe((*firewall.Others).Closed), Minor: true,
			Lost: "a swarm of several machines will not work", Remedy: remedy,
		},
	}
}

// evaluateFirewalls evaluates the other firewalls for a manager's default ports.
func evaluateFirewalls(dir string) (*firewall.Others, error) {
	if os.Geteuid() != 0 {
		return nil, checks.ErrUnseen
	}
	host := &kernel.Space{}
	var err error
	host.NS, err = netns.Get()
	if err != nil {
		return nil, err
	}
	defer host.NS.Close() //nolint:errcheck // read-only
	host.Handle, err = netlink.NewHandleAt(host.NS, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	defer host.Handle.Close()
	var saved state
	if data, err := os.ReadFile(filepath.Join(dir, leasesFile)); err == nil {
		_ = json.Unmarshal(data, &saved) // a damaged file allows nothing
	}
	bridge := bridgeName(dir)
	others := firewall.New(host, bridge, mesh.LinkName(bridge), slog.New(slog.DiscardHandler))
	return others, others.Ensure(firewall.Traffic{
		// Rules for other purposes do not depend on the exact addresses.
		Container: netip.MustParseAddr("172.30.0.2"), Mesh: netip.MustParseAddr("172.30.0.3"), PortsAllowed: saved.PortsOpen,
		Ports: []firewall.Port{
			{Protocol: unix.IPPROTO_TCP, Number: cmp.Or(saved.ManagerPort, ports.Manager), Public: true},
			{Protocol: unix.IPPROTO_UDP, Number: model.DefaultVXLANPort},
		},
	}, new(kernel.Report))
}
