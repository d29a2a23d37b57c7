package ops

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/features/netpolicy"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetNetwork returns a network by id or name.
func (o *Ops) GetNetwork(ctx context.Context, req *api.GetNetworkRequest) (*api.GetNetworkResponse, error) {
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	n, err := findNetwork(state, req.GetNetworkId(), req.GetName())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetNetworkResponse{Network: n}, nil
}

func findNetwork(s *store.Snapshot, id, name string) (*api.Network, error) {
	if id == "" {
		if err := txn.RequireID(name); err != nil {
			return nil, err
		}
		id = s.IDByName(model.Networks, name)
	}
	n := s.Network(id)
	if n == nil {
		return nil, model.NotFoundError("network", id+name)
	}
	return n, nil
}

// ListNetworks returns the networks that match the filters.
func (o *Ops) ListNetworks(ctx context.Context, req *api.ListNetworksRequest) (*api.ListNetworksResponse, error) {
	f := req.GetFilters()
	resp := new(api.ListNetworksResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	for _, n := range selectable[*api.Network](state, model.Networks, f) {
		a := n.GetSpec().GetAnnotations()
		if matchNamed(f, n.GetId(), a.GetName(), a.GetLabels()) {
			resp.Networks = append(resp.Networks, n)
		}
	}
	return resp, nil
}

// CreateNetwork stores a network of the swarm.
func (o *Ops) CreateNetwork(ctx context.Context, req *api.CreateNetworkRequest) (*api.CreateNetworkResponse, error) {
	spec := model.Clone(req.GetSpec())
	if err := validateNetwork(spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	n := &api.Network{Id: id, Spec: spec}
	err = o.update(ctx, func(tx *store.Tx) error {
		if netspec.EncryptsAll(tx.Snapshot().Cluster().GetSpec()) {
			netspec.Encrypt(spec)
		}
		if err := netpolicy.CloseByDefault(tx.Snapshot(), spec); err != nil {
			return err
		}
		if other := tx.Snapshot().IngressNetwork(); other != nil && model.Ingress(n) {
			return model.Errorf(model.Exists, "ingress network (%s) is already present", other.GetId())
		}
		if tx.Snapshot().IDByName(model.Networks, spec.GetAnnotations().GetName()) != "" {
			return model.Errorf(model.Internal, "name conflicts with an existing object")
		}
		if err := checkRoom(tx.Snapshot(), spec); err != nil {
			return err
		}
		return tx.Create(n)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateNetworkResponse{Network: n}, nil
}

// checkRoom rejects a network whose subnets or VXLAN IDs conflict with another network's.
func checkRoom(s *store.Snapshot, spec *api.NetworkSpec) error {
	if err := alloc.Conflict(spec, s.Networks()); err != nil {
		return err
	}
	if alloc.Conflict(spec, s.Whole().Networks()) != nil { // its error would name a network outside the scope
		return model.Invalidf("network %s: its subnet or VXLAN network identifier is in use by a network of another stack: "+
			"choose another one, or leave it out", spec.GetAnnotations().GetName())
	}
	return nil
}

func validateNetwork(spec *api.NetworkSpec) error {
	if spec == nil {
		return model.Invalidf("no network spec given")
	}
	if err := admission.ValidateName(spec.GetAnnotations()); err != nil {
		return err
	}
	if bad := labels.BadValues(labels.Network, spec.GetAnnotations()); len(bad) > 0 {
		return model.Invalidf("network %s: %s", spec.GetAnnotations().GetName(), bad[0].Text)
	}
	if err := admission.ValidateClosed(spec); err != nil {
		return err
	}
	name := spec.GetAnnotations().GetName()
	switch driver := spec.GetDriverConfig().GetName(); {
	case spec.GetIngress() && spec.GetAttachable():
		return model.Invalidf("ingress network cannot be attachable")
	case spec.GetIngress() && spec.GetInternal():
		return model.Invalidf("ingress network cannot be internal")
	case slices.Contains(netspec.NodeDrivers(), driver):
		return validateNodeNetwork(spec)
	case spec.GetNetwork() != "" || alloc.Local(driver):
		return model.Errorf(model.Unimplemented,
			"network %s: node-local swarm networks, including those with --config-from, need the driver bridge, macvlan or ipvlan, not %q",
			name, driver)
	case driver != "" && driver != "overlay":
		return notFoundPlugin(driver)
	}
	if driver := spec.GetIpam().GetDriver().GetName(); driver != "" && driver != "default" {
		return notFoundPlugin(driver)
	}
	if err := validateNetworkOptions(name, spec.GetDriverConfig().GetOptions()); err != nil {
		return err
	}
	if err := alloc.CheckVNIs(spec); err != nil {
		return err
	}
	return alloc.Check(spec)
}

// validateNodeNetwork checks a node-local network, which each node creates itself. Its options are left to the nodes
// to validate, since their interfaces may differ.
func validateNodeNetwork(spec *api.NetworkSpec) error {
	if name := spec.GetAnnotations().GetName(); spec.GetIngress() {
		return model.Invalidf("network %s: the ingress network needs the driver overlay", name)
	}
	return alloc.Check(spec)
}

func notFoundPlugin(name string) error {
	return model.Errorf(model.NotFound, "plugin %q not found", name)
}

const (
	mtuOption      = "com.docker.network.driver.mtu"
	minMTU, maxMTU = 68, 65535
	minPort        = 1024
)

func validateNetworkOptions(name string, options map[string]string) error {
	if how := options[netspec.EncryptionOption]; how != "" && netspec.EncryptionMethodOf(how).Name == "" {
		var names []string
		for _, m := range netspec.EncryptionMethods() {
			names = append(names, m.Name)
		}
		return model.Invalidf("network %s: %s=%s is neither %s", name, netspec.EncryptionOption, how, strings.Join(names, " nor "))
	}
	if _, encrypted := options[netspec.EncryptedOption]; !encrypted && options[netspec.EncryptionOption] == netspec.WireGuardVXLAN {
		return model.Invalidf("network %s: %s=%s needs --opt %s", name, netspec.EncryptionOption, netspec.WireGuardVXLAN, netspec.EncryptedOption)
	}
	if text, on := options[netspec.EncryptionPortOption]; on {
		if port, err := strconv.ParseUint(text, 10, 16); err != nil || port < minPort {
			return model.Invalidf("network %s: %s=%s is not a port from %d to 65535", name, netspec.EncryptionPortOption, text, minPort)
		}
	}
	if text, on := options[mtuOption]; on {
		if mtu, err := strconv.Atoi(text); err != nil || mtu < minMTU || mtu > maxMTU {
			return model.Invalidf("network %s: %s=%s is not a number of bytes from %d to %d", name, mtuOption, text, minMTU, maxMTU)
		}
	}
	return nil
}

// RemoveNetwork deletes a network that nothing uses.
func (o *Ops) RemoveNetwork(ctx context.Context, req *api.RemoveNetworkRequest) (*api.RemoveNetworkResponse, error) {
	err := o.update(ctx, func(tx *store.Tx) error {
		n, err := findNetwork(tx.Snapshot(), req.GetNetworkId(), req.GetName())
		if err != nil {
			return err
		}
		if err := checkNetworkUnused(tx.Snapshot(), n); err != nil {
			return err
		}
		return tx.Remove(model.Networks, n.GetId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveNetworkResponse), nil
}

// checkNetworkUnused ignores tasks whose service is gone: they are shutting down, and
// `stack rm` removes the network right after the service.
func checkNetworkUnused(s *store.Snapshot, n *api.Network) error {
	if netspec.MarkedPredefined(n) {
		return model.Errorf(model.Precondition, "network %s (%s) is a swarm predefined network and cannot be removed",
			n.GetSpec().GetAnnotations().GetName(), n.GetId())
	}
	whole := s.Whole()
	for service := range whole.Services() {
		if model.Ingress(n) && model.PublishesIngress(service.GetSpec()) {
			return model.Errorf(model.Precondition, "ingress network cannot be removed because %s depends on it", idIn(s, service))
		}
		for _, a := range model.NetworksOf(service.GetSpec()) {
			if a.GetTarget() == n.GetId() {
				return model.Errorf(model.Precondition, "network %s is in use by %s", n.GetId(), idIn(s, service))
			}
		}
	}
	for t := range whole.Tasks() {
		orphan := t.GetServiceId() != "" && whole.Service(t.GetServiceId()) == nil
		if orphan || t.GetDesiredState() > api.TaskState_RUNNING || t.GetStatus().GetState() > api.TaskState_RUNNING {
			continue
		}
		for _, a := range t.GetNetworks() {
			if a.GetNetwork().GetId() == n.GetId() {
				return model.Errorf(model.Precondition, "network %s is in use by %s", n.GetId(), idIn(s, t))
			}
		}
	}
	return nil
}

// idIn describes an object for an error message, without its ID if it is outside the user's scope.
func idIn(s *store.Snapshot, o model.Object) string {
	if !s.Sees(o) {
		return "a " + model.TableOf(o).String() + " of another stack"
	}
	return model.TableOf(o).String() + " " + o.GetId()
}
