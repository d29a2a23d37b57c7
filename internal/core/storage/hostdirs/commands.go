package hostdirs

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file applies what users decide about the data of a service to its bind mounts. The transactions must not be scoped.

// createdFor returns the records of the directories that the swarm has created for a service, even a removed one.
func createdFor(s *store.Snapshot, name string) []*skepv1.HostDirectory {
	spec := serviceNamed(s, name).GetSpec()
	dirs := Labeled(spec.GetAnnotations(), spec.GetTask())
	if spec == nil {
		for _, u := range usesOf(s, name).GetUses() {
			dirs = append(dirs, u.GetPath())
		}
	}
	return slices.DeleteFunc(Directories(s), func(d *skepv1.HostDirectory) bool { return !slices.Contains(dirs, d.GetPath()) })
}

// Assign notes that a user has assigned a service to a node. Its directories are expected there, and are not created.
func Assign(tx *store.Tx, random io.Reader, name string, node *api.Node) error {
	s := tx.Snapshot()
	for _, d := range createdFor(s, name) {
		d.NodeId, d.Hostname = node.GetId(), model.NodeName(node)
		if err := directories().Put(tx, random, keyOf(d.GetPath()), d); err != nil {
			return err
		}
	}
	if !HasData(s, serviceNamed(s, name).GetSpec(), node.GetId()) {
		return nil
	}
	// A user who chooses between two nodes that status has shown needs no reminder of the other.
	return forget(tx, random, name, func(u *skepv1.BindUse) bool { return u.GetLeftAt() == nil && u.GetNodeId() != node.GetId() })
}

// Release notes that a user has given up the data of a service on a node, whose ID may be "". Its directories are created
// again, unless another service still waits for them on a node that is up.
func Release(tx *store.Tx, random io.Reader, name, nodeID string, pinned func(service string) bool) error {
	s := tx.Snapshot()
	for _, d := range createdFor(s, name) {
		if down(s.Node(d.GetNodeId())) || d.GetNodeId() == nodeID && !needed(s, d, pinned) {
			if err := tx.Remove(model.Resources, directories().Resource(s, keyOf(d.GetPath())).GetId()); err != nil {
				return err
			}
		}
	}
	return forget(tx, random, name, func(*skepv1.BindUse) bool { return true })
}

// needed reports whether a service that is pinned to the node of a directory has it in its label.
func needed(s *store.Snapshot, d *skepv1.HostDirectory, pinned func(service string) bool) bool {
	for service := range s.Services() {
		spec := service.GetSpec()
		if slices.Contains(Labeled(spec.GetAnnotations(), spec.GetTask()), d.GetPath()) && pinned(model.NameOf(service)) {
			return true
		}
	}
	return false
}

// forget removes some uses of a service.
func forget(tx *store.Tx, random io.Reader, name string, match func(*skepv1.BindUse) bool) error {
	r := usesOf(tx.Snapshot(), name)
	if !slices.ContainsFunc(r.GetUses(), match) {
		return nil
	}
	r.Uses = slices.DeleteFunc(r.Uses, match)
	return Save(tx, random, r)
}

// Dismiss accepts the bind mounts of a service as they are, and returns the paths that had findings.
func Dismiss(tx *store.Tx, random io.Reader, name string) (paths []string, _ error) {
	r := usesOf(tx.Snapshot(), name)
	r.Uses = slices.DeleteFunc(r.Uses, func(u *skepv1.BindUse) bool {
		if u.GetLeftAt() != nil {
			paths = append(paths, u.GetPath())
		}
		return u.GetLeftAt() != nil
	})
	all := mountersOf(tx.Snapshot(), func(_, _ string) bool { return true })
	for _, m := range all {
		if model.NameOf(m.service) != name || !slices.ContainsFunc(all, m.apartFrom) {
			continue
		}
		paths = append(paths, m.Path)
		for _, u := range r.GetUses() {
			u.Accepted = u.GetAccepted() || u.GetPath() == m.Path
		}
	}
	if len(paths) == 0 {
		return nil, nil
	}
	slices.Sort(paths)
	return slices.Compact(paths), Save(tx, random, r)
}
