package nodecmd

import (
	"errors"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/platform/hostaddr"
)

// hasSwarmState reports whether the node in a data root is a member of a swarm. It need not be running.
func hasSwarmState(dataRoot string) bool {
	return localfile.Exists(filepath.Join(dataRoot, "swarm", "docker-state.json"))
}

// listensEverywhere reports whether a listen address, with or without a port, is unspecified.
func listensEverywhere(listen string) bool {
	if at, err := netip.ParseAddrPort(listen); err == nil {
		return at.Addr().IsUnspecified()
	}
	ip, _ := netip.ParseAddr(listen) // zero for an interface
	return ip.IsUnspecified()
}

// advertiseAddr returns the address to advertise. For a new swarm it chooses one and prints why, unless the user has
// set one. An empty result leaves the choice to the daemon.
func advertiseAddr(a *cmdutil.App, o upOptions) (string, error) {
	creates := o.join == "" && !o.noSwarm && !hasSwarmState(o.daemon.DataRoot)
	if !creates || o.daemon.AdvertiseAddr != "" || !listensEverywhere(o.daemon.ListenAddr) {
		return o.daemon.AdvertiseAddr, nil
	}
	all, err := hostaddr.List()
	if err != nil || len(all) == 0 {
		return "", err
	}
	best, reason := hostaddr.Choose(all, o.internet)
	if len(best) > 1 {
		lines := []string{"this host is on several networks; nothing was changed. Choose the one that it shares with the other nodes:"}
		for _, addr := range best {
			lines = append(lines, o.line.with("advertise-addr="+addr.IP.String()))
		}
		return "", errors.New(strings.Join(lines, "\n  "))
	}
	chosen := best[0]
	a.Infof("advertising %s to other nodes, because %s", chosen, reason)
	var others []string
	for _, addr := range all {
		if addr != chosen {
			others = append(others, addr.String())
		}
	}
	if len(others) > 0 {
		a.Infof("this host also has %s; to switch, run skep down, and then skep up with --advertise-addr", strings.Join(others, ", "))
	}
	switch {
	case o.internet && !netspec.Public(chosen.IP):
		a.Infof("nodes at other sites cannot reach %s: run skep down, and then skep up with the public address as --advertise-addr", chosen.IP)
	case !o.internet && o.encrypt == "" && netspec.Public(chosen.IP):
		a.Infof("%s is a public address, so WireGuard will encrypt the traffic to other nodes: allow UDP ports %s between them",
			chosen.IP, netspec.WireGuardPorts())
	}
	return chosen.IP.String(), nil
}

// printJoinAddress prints the address that the daemon chose when it joined.
func printJoinAddress(a *cmdutil.App, addr string) {
	if ip, err := netip.ParseAddr(addr); err == nil {
		a.Infof("advertising %s to other nodes, because this host reaches the manager from it", ip)
	}
}
