package encrypt

import (
	"errors"
	"slices"
	"strings"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Methods lists a node's methods in the order of its label. It handles every overlay network: an unencrypted one
// directly, an encrypted one through its Method.
type Methods []Named

// Named is a Method with the names by which networks refer to it, those of netspec.EncryptionMethods.
type Named struct {
	Names []string
	Method
}

// encrypts reports whether a network uses the method.
func (m Named) encrypts(n *skepv1.OverlayNetwork) bool {
	return n.GetEncrypted() && slices.Contains(m.Names, n.GetEncryption())
}

// isPlain reports whether the traffic of a network's containers is unencrypted.
func isPlain(n *skepv1.OverlayNetwork) bool { return !n.GetEncrypted() || n.GetEncryptionPending() }

// Labels returns the engine labels of all methods; none if the node cannot encrypt.
func (ms Methods) Labels() []string {
	var can, others []string
	for _, m := range ms {
		for _, l := range m.Labels() {
			if how, ok := strings.CutPrefix(l, netspec.EncryptionLabel+"="); ok {
				can = append(can, how)
			} else {
				others = append(others, l)
			}
		}
	}
	if len(can) == 0 {
		return nil
	}
	return append([]string{netspec.EncryptionLabel + "=" + strings.Join(can, ",")}, others...)
}

// Transport is Method.Transport for any network.
func (ms Methods) Transport(node *skepv1.LocalNode, n *skepv1.OverlayNetwork) (Transport, error) {
	if isPlain(n) {
		return Transport{Device: "vx", MTU: clearMTU}, nil
	}
	for _, m := range ms {
		if m.encrypts(n) {
			return m.Transport(node, n)
		}
	}
	// It has no switch, so that its links are never created in the switch of unencrypted networks.
	return Transport{Apart: true, MTU: clearMTU}, model.Errorf(model.Unimplemented,
		"network %s is encrypted by %q, which this node does not know", n.GetName(), n.GetEncryption())
}

func clearMTU(vxlan int) int { return vxlan }

// Ensure is Method.Ensure for networks of all methods. Unencrypted networks are always ready.
func (ms Methods) Ensure(p Plan, networks []*skepv1.OverlayNetwork, r *kernel.Report) (ready []*skepv1.OverlayNetwork, err error) {
	var errs []error
	for _, n := range networks {
		if isPlain(n) {
			ready = append(ready, n)
		} else if !slices.ContainsFunc(ms, func(m Named) bool { return m.encrypts(n) }) {
			_, err := ms.Transport(p.Node(), n)
			errs = append(errs, err)
		}
	}
	for _, m := range ms {
		own := m.own(networks)
		if len(own) == 0 {
			continue
		}
		r.At(ids(own)...)
		encrypted, err := m.Ensure(p, own, r)
		ready = append(ready, slices.DeleteFunc(encrypted, isPlain)...)
		errs = append(errs, err)
	}
	return ready, errors.Join(errs...)
}

// own returns those of some networks that a method encrypts.
func (m Named) own(networks []*skepv1.OverlayNetwork) []*skepv1.OverlayNetwork {
	var out []*skepv1.OverlayNetwork
	for _, n := range networks {
		if m.encrypts(n) {
			out = append(out, n)
		}
	}
	return out
}

func ids(networks []*skepv1.OverlayNetwork) []string {
	out := make([]string, 0, len(networks))
	for _, n := range networks {
		out = append(out, n.GetId())
	}
	return out
}

// Update is Method.Update for all methods.
func (ms Methods) Update(p Plan, u netplan.Plan, all bool) (held bool, err error) {
	var errs []error
	for _, m := range ms {
		more, err := m.Update(p, u, all)
		held, errs = held || more, append(errs, err)
	}
	return held, errors.Join(errs...)
}

// Tidy is Method.Tidy for all methods.
func (ms Methods) Tidy(p Plan, r *kernel.Report) error {
	var errs []error
	for _, m := range ms {
		errs = append(errs, m.Tidy(p, r))
	}
	return errors.Join(errs...)
}

// Close is Method.Close for all methods.
func (ms Methods) Close(forget bool) error {
	var errs []error
	for _, m := range ms {
		errs = append(errs, m.Close(forget))
	}
	return errors.Join(errs...)
}
