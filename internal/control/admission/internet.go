package admission

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkInternet keeps a swarm that spans the Internet to WireGuard networks, and to managers that others can reach.
func checkInternet(_ context.Context, s *store.Snapshot, e model.Event) error {
	if !netspec.Internet(s.Cluster().GetSpec()) {
		return nil
	}
	switch now := e.New.(type) {
	case *api.Cluster:
		if old, _ := e.Old.(*api.Cluster); !netspec.Internet(old.GetSpec()) {
			return checkInternetReady(s)
		}
	case *api.Network:
		if lacksWireGuard(now) {
			return model.Invalidf("network %s: this swarm spans the Internet, so its overlay networks must use WireGuard: remove the option %s",
				model.NameOf(now), netspec.EncryptionOption)
		}
	case *api.Node:
		old, _ := e.Old.(*api.Node)
		promoted := now.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER && old.GetSpec().GetDesiredRole() != api.NodeRole_MANAGER
		if promoted && netspec.BehindNAT(now) {
			return model.Errorf(model.Precondition, "node %s is behind NAT, where other nodes cannot reach a manager: promote a public node. "+
				"If %s is this node's own public address, restart the node with --advertise-addr %[2]s first",
				model.NodeName(now), now.GetStatus().GetAddr())
		}
	}
	return nil
}

// checkInternetReady says why an existing swarm cannot take netspec.InternetLabel.
func checkInternetReady(s *store.Snapshot) error {
	var plain, other []string
	for n := range s.Networks() {
		switch {
		case !lacksWireGuard(n):
		case netspec.Encrypted(n):
			other = append(other, model.NameOf(n))
		default:
			plain = append(plain, model.NameOf(n))
		}
	}
	slices.Sort(plain)
	slices.Sort(other)
	var steps []string
	if len(plain) > 0 {
		steps = append(steps, "encrypt "+strings.Join(plain, ", ")+" with `skep net encrypt`")
	}
	if len(other) > 0 {
		steps = append(steps, fmt.Sprintf("recreate %s with --opt %s --opt %s=%s",
			strings.Join(other, ", "), netspec.EncryptedOption, netspec.EncryptionOption, netspec.WireGuard))
	}
	if len(steps) == 0 {
		return nil
	}
	return model.Errorf(model.Precondition, "a swarm that spans the Internet needs WireGuard on every overlay network: first %s",
		strings.Join(steps, ", and "))
}

// lacksWireGuard reports whether a network is an overlay that is unencrypted or has another method. If it has no method
// yet, the allocator will choose WireGuard.
func lacksWireGuard(n *api.Network) bool {
	driver := n.GetSpec().GetDriverConfig()
	if cmp.Or(driver.GetName(), "overlay") != "overlay" {
		return false
	}
	chosen, _ := netspec.Encryption(n)
	return !netspec.Encrypted(n) || !netspec.ByWireGuard(cmp.Or(chosen, driver.GetOptions()[netspec.EncryptionOption], netspec.WireGuard))
}
