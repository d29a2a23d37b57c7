package dataplane

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/gossip"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Managers refuse services that publish the swarm's own ports, but older versions have stored such services. A node
// takes a port from them only when it needs the port, and their tasks keep running without it.

// swarmPorts returns the ports on which overlay traffic and gossip arrive at this node. Callers hold mu.
func (d *Dataplane) swarmPorts() []runtime.PortBinding {
	node := d.want.Node()
	if node.GetId() == "" {
		return nil
	}
	var out []runtime.PortBinding
	add := func(protocol string, port uint32) {
		if port != 0 {
			out = append(out, runtime.PortBinding{Protocol: protocol, HostPort: uint16(port)})
		}
	}
	if !node.GetInternet() { // it has no unencrypted network
		add("udp", cmp.Or(node.GetVxlanPort(), model.DefaultVXLANPort))
	}
	if node.GetGossip() {
		add("tcp", gossip.Port)
		add("udp", gossip.Port)
	}
	for _, id := range d.want.Networks() {
		add("udp", d.want.Network(id).GetEncryptionPort())
	}
	return out
}

// samePort returns a function that reports whether a binding has the protocol and host port of p.
func samePort(p runtime.PortBinding) func(runtime.PortBinding) bool {
	return func(b runtime.PortBinding) bool { return b.HostPort == p.HostPort && b.Protocol == p.Protocol }
}

// refuseSwarmPorts returns an error if a new task asks for one of swarmPorts. Callers hold mu.
func (d *Dataplane) refuseSwarmPorts(want []runtime.PortBinding) error {
	for _, p := range want {
		if slices.ContainsFunc(d.swarmPorts(), samePort(p)) {
			return model.Errorf(model.Conflict, "port %d/%s is reserved for the swarm's own traffic: publish another port", p.HostPort, p.Protocol)
		}
	}
	return nil
}

// reclaimSwarmPorts takes swarmPorts from the routing mesh and from tasks. Callers hold mu and ensure the mesh next.
func (d *Dataplane) reclaimSwarmPorts(x *kernel.Report) error {
	if !x.Repair {
		return nil
	}
	ports := d.swarmPorts()
	d.mesh.Avoid(ports)
	return d.unpublishFromTasks(ports...)
}

// unpublishFromTasks removes host-mode ports from the tasks that have them. Callers hold mu.
func (d *Dataplane) unpublishFromTasks(ports ...runtime.PortBinding) error {
	var errs []error
	for id, l := range d.state.Leases {
		if l.Service == "" {
			continue // the ports of a plain container are the administrator's choice
		}
		for _, p := range l.Ports {
			if !slices.ContainsFunc(ports, samePort(p)) {
				continue
			}
			if err := d.local.Unpublish(local.Published{Addr: l.Addr, Ports: []runtime.PortBinding{p}}); err != nil {
				errs = append(errs, fmt.Errorf("take port %d/%s from container %.12s: %w", p.HostPort, p.Protocol, id, err))
				continue
			}
			d.ports.ReleasePort(id, p.Protocol, p.HostPort)
			l.Ports = slices.DeleteFunc(slices.Clone(l.Ports), samePort(p))
			d.state.Leases[id] = l
			if s := d.sandboxes[id]; s != nil {
				s.lease = l
			}
			errs = append(errs, d.save())
			d.cfg.Log.Warn("port of a task is no longer published, because the swarm needs it; publish another port",
				slog.String("container_id", id), slog.String("service_id", l.Service),
				slog.String("port", fmt.Sprintf("%d/%s", p.HostPort, p.Protocol)))
		}
	}
	return errors.Join(errs...)
}

// ReclaimPort unpublishes a TCP port that a task publishes in host mode, so that the daemon can listen on it.
func (d *Dataplane) ReclaimPort(port uint16) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.unpublishFromTasks(runtime.PortBinding{Protocol: "tcp", HostPort: port})
}

// YieldPort lets the daemon listen on a TCP port that a service publishes: the routing mesh releases the port while
// bind runs. If bind takes it, it is not published on this node until the listener is closed. bind must not call the
// Dataplane.
func (d *Dataplane) YieldPort(port uint16, bind func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	released := d.mesh.ReleaseTCP(port)
	bind()
	if !released {
		return
	}
	if err := d.ensureMesh(); err != nil {
		d.broken = true
		d.cfg.Log.Warn("routing mesh not updated after it released a port to the daemon", slog.Int("port", int(port)), slog.Any("error", err))
	}
}
