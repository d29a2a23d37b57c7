package dataplane

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/statefile"
)

// leasesPath returns the path of the state that survives a reboot.
func (d *Dataplane) leasesPath() string { return filepath.Join(d.cfg.Dir, leasesFile) }

// attachmentsPath returns the path of the complete leases, on the memory file system. They include names of services
// and networks, which are swarm data and must not be stored on the disk of a manager that may be locked.
func (d *Dataplane) attachmentsPath() string { return filepath.Join(d.cfg.ExecDir, ".leases") }

// load restores the leases. The copy on the memory file system takes precedence, as it is written first and is
// complete; the copy on disk is used after a reboot. Whatever both lack is read from the kernel, so that running
// containers keep their addresses and none is allocated twice. Callers hold mu.
func (d *Dataplane) load() error {
	var kept state
	if known, err := statefile.Read(d.leasesPath(), &kept, d.cfg.Log); err != nil {
		return err
	} else if known {
		d.state = kept
	}
	var whole map[string]lease
	if known, err := statefile.Read(d.attachmentsPath(), &whole, d.cfg.Log); err != nil {
		return err
	} else if known {
		d.state.Leases = whole
	}
	if d.state.Leases == nil {
		d.state.Leases = map[string]lease{}
	}
	return d.observeLeases()
}

// observeLeases completes the leases from the kernel: the bridge's address, and the addresses of containers without
// a recorded lease. Callers hold mu.
func (d *Dataplane) observeLeases() error {
	own, err := d.addressesOf(d.host, d.bridge)
	if err != nil {
		return err
	}
	if len(own) > 0 && !slices.Contains(own, d.state.Address) {
		d.state.Address = own[0]
	}
	if !d.state.Address.IsValid() {
		return nil // no container was ever connected
	}
	if !d.state.Mesh.IsValid() {
		d.state.Mesh, err = d.observeHop()
		if err != nil {
			return err
		}
	}
	entries, err := os.ReadDir(d.cfg.ExecDir)
	if err != nil {
		return fmt.Errorf("list namespaces: %w", err)
	}
	for _, e := range entries {
		id := e.Name()
		if _, known := d.state.Leases[id]; known || strings.HasPrefix(id, ".") || !kernel.Pinned(d.netns(id)) {
			continue
		}
		l, err := d.observeLease(id)
		if err != nil {
			return err
		}
		if l.Addr.IsValid() {
			d.state.Leases[id] = l
		}
	}
	return nil
}

// observeLease finds a container's address in the local network, zero without one.
func (d *Dataplane) observeLease(id string) (lease, error) {
	h, err := kernel.HandleAt(d.netns(id))
	if err != nil {
		return lease{}, err
	}
	defer h.Close()
	links, err := kernel.Dump(h.LinkList)
	if err != nil {
		return lease{}, fmt.Errorf("list links of container %.12s: %w", id, err)
	}
	for _, link := range links {
		addrs, err := d.addressesOf(h, link.Attrs().Name)
		if err != nil {
			return lease{}, err
		}
		for _, a := range addrs {
			if a.Masked() == d.state.Address.Masked() {
				return lease{Addr: a.Addr(), Interfaces: map[string]string{localNetworkKey: link.Attrs().Name}}, nil
			}
		}
	}
	return lease{}, nil
}

// observeHop finds the routing mesh's address in the local network, zero without one.
func (d *Dataplane) observeHop() (netip.Addr, error) {
	link, err := (&kernel.Space{Handle: d.host}).Find(d.ingressLink())
	if err != nil || link == nil {
		return netip.Addr{}, err
	}
	list, err := kernel.Dump(func() ([]netlink.Addr, error) { return d.host.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list addresses of %s: %w", d.ingressLink(), err)
	}
	for _, a := range list {
		if a.Peer != nil {
			hop, _ := netip.AddrFromSlice(a.Peer.IP.To4())
			return hop, nil
		}
	}
	return netip.Addr{}, nil
}

// addressesOf returns the IPv4 addresses of a link, none if it is not there.
func (d *Dataplane) addressesOf(h *netlink.Handle, name string) ([]netip.Prefix, error) {
	link, err := (&kernel.Space{Handle: h}).Find(name)
	if err != nil || link == nil {
		return nil, err
	}
	list, err := kernel.Dump(func() ([]netlink.Addr, error) { return h.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return nil, fmt.Errorf("list addresses of %s: %w", name, err)
	}
	var out []netip.Prefix
	for _, a := range list {
		if ip, ok := netip.AddrFromSlice(a.IP.To4()); ok {
			ones, _ := a.Mask.Size()
			out = append(out, netip.PrefixFrom(ip, ones))
		}
	}
	return out, nil
}

// save writes the complete leases to the memory file system, which a reboot clears along with the namespaces, and
// schedules a disk write that has only the address and ports of each lease. Callers hold mu.
func (d *Dataplane) save() error {
	d.publishAgain()
	whole, err := json.Marshal(d.state.Leases)
	if err != nil {
		return fmt.Errorf("write leases: %w", err)
	}
	durable := d.state
	durable.Leases = make(map[string]lease, len(d.state.Leases))
	for id, l := range d.state.Leases {
		durable.Leases[id] = lease{Addr: l.Addr, Ports: l.Ports}
	}
	if len(d.state.Leases) == 0 {
		err = os.Remove(d.attachmentsPath())
	} else {
		err = atomicfile.Write(d.attachmentsPath(), whole, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.leaseFile.Put(&durable)
	return nil
}

// leases returns the local addresses of all containers.
func leases(m map[string]lease) []netip.Addr {
	out := make([]netip.Addr, 0, len(m))
	for _, l := range m {
		out = append(out, l.Addr)
	}
	return out
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
