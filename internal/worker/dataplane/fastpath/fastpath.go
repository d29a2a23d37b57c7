package fastpath

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Port is the link of a container, or of the routing mesh, to an overlay network.
type Port struct {
	// Link names the switch's end.
	Link    string
	Segment kernel.Segment
	// Addr is the IPv4 address behind it, from which its hardware address follows.
	Addr netip.Addr
	// Guard is nil for a port that accepts everything.
	Guard *netplan.Guard
}

// Path is the fast path of one switch.
type Path struct {
	in       *netlink.Handle
	tables   tables
	programs *ebpf.Map
	entry    *ebpf.Program

	ports []Port
	links map[string]*bridged // by name, when they were last listed
}

// bridged is a link in a bridge.
type bridged struct {
	index, bridge int
	served        bool       // it runs the program
	behind        netip.Addr // zero unless it is or was a Port's
}

// Open loads the program for the switch that a handle works in. It fails if the kernel cannot run it.
func Open(in *netlink.Handle) (*Path, error) {
	p := &Path{in: in}
	if err := p.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("load BPF program: %w", err), p.Close())
	}
	return p, nil
}

func (p *Path) load() (err error) {
	if err := p.tables.open(); err != nil {
		return err
	}
	p.programs, err = ebpf.NewMap(&ebpf.MapSpec{
		Name: "skep_programs", Type: ebpf.ProgramArray, KeySize: 4, ValueSize: 4, MaxEntries: 1,
	})
	if err != nil {
		return err
	}
	p.entry, err = loadProgram("skep_entry", entry(p.programs))
	if err != nil {
		return err
	}
	program, err := loadProgram("skep_forward", forward(&p.tables))
	if err != nil {
		return err
	}
	return errors.Join(p.programs.Put(uint32(0), program), program.Close())
}

func loadProgram(name string, code asm.Instructions) (*ebpf.Program, error) {
	return ebpf.NewProgram(&ebpf.ProgramSpec{Name: name, Type: ebpf.SchedCLS, Instructions: code, License: "Apache-2.0"})
}

// Close leaves all packets to the bridges.
func (p *Path) Close() error {
	if p.programs != nil {
		_ = p.programs.Delete(uint32(0)) // else the kernel does so in a moment
	}
	return errors.Join(p.programs.Close(), p.entry.Close(), p.tables.close())
}

// Follow syncs the path with ports, which must list all ports of their bridges. relinked means that links may have
// been created since the last call. After an error the path must be closed: it may allow what policies do not.
func (p *Path) Follow(ports []Port, relinked bool) error {
	if relinked || p.links == nil {
		if err := p.listLinks(); err != nil {
			return err
		}
	} else if slices.Equal(ports, p.ports) {
		return nil
	}
	p.ports = ports
	var there []placed
	uplinks := map[int]bool{}
	for _, port := range ports {
		if l := p.links[port.Link]; l != nil && l.bridge == port.Segment.Bridge {
			l.behind, uplinks[port.Segment.VXLAN] = port.Addr, true
			there = append(there, placed{port, uint32(l.index), uint32(l.bridge), uint32(port.Segment.VXLAN)})
		}
	}
	var local []address // also of containers that are gone: their links stay until their last connection has ended
	for _, l := range p.links {
		switch {
		case l.behind.IsValid():
			local = append(local, address{uint32(l.bridge), l.behind.As4()})
		case !uplinks[l.index]: // only its bridge knows what is behind it
			there = slices.DeleteFunc(there, func(at placed) bool { return at.Segment.Bridge == l.bridge })
			continue
		}
		if !l.served {
			if err := p.serve(l.index); err != nil {
				return err
			}
			l.served = true
		}
	}
	return p.tables.write(there, local)
}

func (p *Path) listLinks() error {
	all, err := kernel.Dump(p.in.LinkList)
	if err != nil {
		return fmt.Errorf("list links of the switch: %w", err)
	}
	links := map[string]*bridged{}
	for _, l := range all {
		a := l.Attrs()
		if known := p.links[a.Name]; known != nil && known.index == a.Index && known.bridge == a.MasterIndex {
			links[a.Name] = known
		} else if a.MasterIndex != 0 {
			links[a.Name] = &bridged{index: a.Index, bridge: a.MasterIndex}
		}
	}
	p.links = links
	return nil
}

// serve attaches the program to a link's ingress, replacing that of a previous process.
func (p *Path) serve(index int) error {
	err := kernel.AttachProgram(p.in, &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: index, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: unix.ETH_P_IP},
		Fd:          p.entry.FD(), Name: "skep_entry",
	})
	if errors.Is(err, unix.ENODEV) { // a link that is gone needs none
		return nil
	}
	return err
}
