package dataplane

import (
	"net/netip"
	"path/filepath"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
)

// ingressLink names the host's end of the link to the routing mesh.
func (d *Dataplane) ingressLink() string { return mesh.LinkName(d.bridge) }

func (d *Dataplane) meshNS() string { return filepath.Join(d.cfg.ExecDir, ".mesh") }

// hops returns the ends of the link between host and mesh. Callers hold mu.
func (d *Dataplane) hops() (host, inner mesh.Hop) {
	return mesh.Ends(d.bridge, d.state.Address.Addr(), d.state.Mesh)
}

// meshPlan returns the desired state of this node's part of the routing mesh. Callers hold mu.
func (d *Dataplane) meshPlan(x *kernel.Report) mesh.Plan {
	p := mesh.Plan{State: d.want, Local: d.state.Address, Hop: d.state.Mesh, Claim: d.claimHop}
	if in := d.want.Ingress(); in != nil {
		p.Switch, p.Refused = d.switchOf(in), d.refuseMesh(in)
		p.MTU = func() (int, error) {
			under, err := d.underlay(x)
			return d.insideMTU(in, under.mtu), err
		}
	}
	return p
}

// claimHop chooses the mesh's address in the local network. Callers hold mu.
func (d *Dataplane) claimHop() (netip.Addr, error) {
	if d.state.Mesh.IsValid() && d.state.Address.Contains(d.state.Mesh) && d.state.Mesh != d.state.Address.Addr() {
		return d.state.Mesh, nil
	}
	addr, err := d.allocate()
	if err != nil {
		return addr, err
	}
	d.state.Mesh, d.state.Last = addr, addr
	return addr, d.save()
}

// ensureMesh creates, repairs or removes this node's part of the routing mesh. Callers hold mu.
func (d *Dataplane) ensureMesh() error {
	x := &kernel.Report{Repair: true}
	return d.mesh.Ensure(d.meshPlan(x), x)
}

// removeMesh removes this node's part of the routing mesh. Callers hold mu.
func (d *Dataplane) removeMesh() error {
	x := &kernel.Report{Repair: true}
	return d.mesh.Remove(d.meshPlan(x), x)
}
