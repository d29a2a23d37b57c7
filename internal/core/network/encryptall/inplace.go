package encryptall

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
)

// unencrypted returns the overlay networks without encryption, by name.
func unencrypted(s *store.Snapshot) []*api.Network {
	var list []*api.Network
	for n := range s.Networks() {
		if cmp.Or(n.GetSpec().GetDriverConfig().GetName(), "overlay") == "overlay" && !netspec.Encrypted(n) {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b *api.Network) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) })
	return list
}

// checkNodes returns why the paths of some node cannot be tested or encrypted.
func checkNodes(s *store.Snapshot) error {
	if len(unencrypted(s)) == 0 {
		return nil
	}
	for _, n := range members(s) {
		name := model.NodeName(n)
		switch {
		case model.Foreign(n.GetDescription()):
			return model.Errorf(model.Precondition, "node %s is a Docker Engine, which cannot use encrypted networks: "+
				"replace it with a Skep node. %s", name, OptOut)
		case n.GetStatus().GetState() != api.NodeStatus_READY:
			return model.Errorf(model.Precondition, "node %s is not ready, so its paths cannot be tested: "+
				"start it, or run `skep nodes rm %[1]s`", name)
		case !netspec.CanEncrypt(n, netspec.WireGuardVXLAN):
			return model.Errorf(model.Precondition, "node %s cannot encrypt running networks: it needs Skep 1.3 or later, %s. %s",
				name, HostNeeds, OptOut)
		}
	}
	return nil
}

// FreePorts returns the ports in the range of WireGuard networks that nothing in the swarm uses, in order.
func FreePorts(s *store.Snapshot) []uint32 {
	taken := ports.Reserved(s)
	for v := range s.Services() {
		for _, p := range ports.Published(v) {
			taken[p] = "published"
		}
	}
	var free []uint32
	for port := uint32(netspec.FirstWireGuardPort); port <= netspec.LastWireGuardPort; port++ {
		if taken[ports.UDP(port)] == "" {
			free = append(free, port)
		}
	}
	return free
}

// Prepare gives every unencrypted network a method and a port. It returns the IDs of these networks.
func Prepare(tx *store.Tx) (prepared []string, err error) {
	if err := checkNodes(tx.Snapshot()); err != nil {
		return nil, err
	}
	free := FreePorts(tx.Snapshot())
	for _, n := range unencrypted(tx.Snapshot()) {
		if !model.Overlay(n) {
			continue // it is not allocated yet
		}
		prepared = append(prepared, n.GetId())
		if netspec.EncryptionPending(n) {
			continue // an earlier attempt of this request has prepared it
		}
		if len(free) == 0 {
			return nil, model.Errorf(model.Exhausted, "network %s: no UDP port is left in the range %s: remove unused networks",
				model.NameOf(n), netspec.WireGuardPorts())
		}
		n = model.Clone(n)
		setOption(n, netspec.EncryptionOption, netspec.WireGuardVXLAN)
		setOption(n, netspec.EncryptionPortOption, strconv.Itoa(int(free[0])))
		free = free[1:]
		if err := tx.Update(n); err != nil {
			return nil, err
		}
	}
	return prepared, nil
}

func setOption(n *api.Network, key, value string) {
	if n.GetDriverState().GetOptions() == nil {
		n.DriverState.Options = map[string]string{}
	}
	n.DriverState.Options[key] = value
}

// ErrUntested is what Commit returns if a network was created while the paths were being tested.
var ErrUntested = errors.New("a network has not been tested")

// Commit encrypts the networks that Prepare has returned, and all future ones. It returns the names of the former.
func Commit(tx *store.Tx, tested []string) (names []string, err error) {
	if err := checkNodes(tx.Snapshot()); err != nil {
		return nil, err
	}
	for _, n := range unencrypted(tx.Snapshot()) {
		n = model.Clone(n)
		switch {
		case !model.Overlay(n): // no node has it yet, so it can start like a new one
			netspec.Encrypt(n.GetSpec())
		case slices.Contains(tested, n.GetId()) && netspec.EncryptionPending(n):
			setOption(n, netspec.EncryptedOption, "")
		default:
			return nil, ErrUntested
		}
		if err := tx.Update(n); err != nil {
			return nil, err
		}
		names = append(names, model.NameOf(n))
	}
	cluster := model.Clone(tx.Snapshot().Cluster())
	if len(names) == 0 && netspec.EncryptsAll(cluster.GetSpec()) {
		return nil, nil
	}
	netspec.SetEncryptSetting(cluster.GetSpec(), netspec.WireGuard)
	return names, tx.Update(cluster)
}

// Pending reports whether Prepare has been neither committed nor reverted.
func Pending(s *store.Snapshot) bool {
	return slices.ContainsFunc(unencrypted(s), netspec.EncryptionPending)
}

// Revert undoes Prepare.
func Revert(tx *store.Tx) error {
	for _, n := range unencrypted(tx.Snapshot()) {
		if !netspec.EncryptionPending(n) {
			continue
		}
		n = model.Clone(n)
		delete(n.GetDriverState().GetOptions(), netspec.EncryptionOption)
		delete(n.GetDriverState().GetOptions(), netspec.EncryptionPortOption)
		if err := tx.Update(n); err != nil {
			return err
		}
	}
	return nil
}
