package containerd

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// The name resolution files of a container, stored in its directory on the host.
const (
	hostsFile    = "hosts"
	hostnameFile = "hostname"
	resolvFile   = "resolv.conf"
)

// writeNetFiles writes a container's hosts, hostname and resolv.conf.
func (e *Engine) writeNetFiles(s *saved) error {
	hosts, err := hostsText(s, e.linkHosts(s), e.settings.Load().HostGateways)
	if err != nil {
		return err
	}
	for _, f := range []struct{ name, text string }{
		{hostsFile, hosts},
		{hostnameFile, s.Config.Hostname + "\n"},
		{resolvFile, resolvText(s, e.naming(s))},
	} {
		// Written in place: a running container sees the same file.
		if err := os.WriteFile(filepath.Join(e.containerDir(s.ID), f.name), []byte(f.text), 0o644); err != nil { //nolint:gosec // everybody in the container reads it
			return fmt.Errorf("write %s: %w", f.name, err)
		}
	}
	return nil
}

func hostsText(s *saved, links string, gateways []netip.Addr) (string, error) {
	var b strings.Builder
	if s.Host.NetworkMode.IsHost() {
		if own, err := os.ReadFile("/etc/hosts"); err == nil {
			b.Write(own)
		}
	} else {
		b.WriteString("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n")
	}
	b.WriteString(links)
	for _, extra := range s.Host.ExtraHosts {
		name, ip, ok := strings.Cut(extra, ":")
		if !ok || name == "" {
			return "", model.Errorf(model.Invalid, "bad format for add-host: %q", extra)
		}
		if ip != "host-gateway" {
			fmt.Fprintf(&b, "%s\t%s\n", strings.Trim(ip, "[]"), name)
			continue
		}
		if len(gateways) == 0 && s.Sandbox.Endpoint != nil && s.Sandbox.Endpoint.Gateway.IsValid() {
			gateways = []netip.Addr{s.Sandbox.Endpoint.Gateway}
		}
		if len(gateways) == 0 {
			return "", model.Errorf(model.Precondition, "unable to derive the IP value for host-gateway")
		}
		for _, a := range gateways {
			fmt.Fprintf(&b, "%s\t%s\n", a, name)
		}
	}
	name := s.Config.Hostname
	if s.Config.Domainname != "" {
		name += "." + s.Config.Domainname + " " + s.Config.Hostname
	}
	for _, o := range wantedOverlays(s) {
		fmt.Fprintf(&b, "%s\t%s\n", o.Address.Addr(), name)
		if o.Address6.IsValid() {
			fmt.Fprintf(&b, "%s\t%s\n", o.Address6.Addr(), name)
		}
	}
	if ep := s.Sandbox.Endpoint; ep != nil && ep.IPAddress.IsValid() && onBridge(s) {
		fmt.Fprintf(&b, "%s\t%s\n", ep.IPAddress, name)
	}
	return b.String(), nil
}

// naming is a container's DNS configuration where it overrides the host's.
type naming struct {
	servers         []netip.Addr
	search, options []string
}

// naming returns the container's own DNS settings, falling back to the daemon's defaults.
func (e *Engine) naming(s *saved) naming {
	set := e.settings.Load()
	n := naming{s.Host.DNS, s.Host.DNSSearch, s.Host.DNSOptions}
	if len(n.servers) == 0 {
		n.servers = set.DNS
	}
	if len(n.search) == 0 {
		n.search = set.DNSSearch
	}
	if len(n.options) == 0 {
		n.options = set.DNSOptions
	}
	return n
}

func resolvText(s *saved, n naming) string {
	sb := s.Sandbox
	if len(sb.Nameservers)+len(sb.Search)+len(sb.Options)+len(n.servers)+len(n.search)+len(n.options) == 0 {
		own, err := os.ReadFile("/etc/resolv.conf")
		if err != nil {
			return ""
		}
		return string(own)
	}
	servers, search, options := sb.Nameservers, sb.Search, sb.Options
	if len(n.servers) > 0 && len(s.Overlays) == 0 { // otherwise the network's resolver forwards to them
		servers = nil
		for _, a := range n.servers {
			servers = append(servers, a.String())
		}
	}
	if len(n.search) > 0 {
		search = n.search
	}
	if len(n.options) > 0 {
		options = n.options
		if len(s.Overlays) > 0 && !slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, "ndots:") }) {
			options = append(slices.Clone(options), "ndots:0") // names of a network's containers have no dot
		}
	}
	return docker.ResolverFile(servers, search, options)
}
