package hostdirs

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides whether a node may create a directory.

func directories() store.Collection[*skepv1.HostDirectory] {
	return store.Collection[*skepv1.HostDirectory]{Kind: model.HostDirKind, Description: "the node on which a directory was created"}
}

// keyOf returns the key of a directory's record. Keys ignore case, and paths do not.
func keyOf(dir string) string {
	sum := sha256.Sum256([]byte(dir))
	return hex.EncodeToString(sum[:])
}

// Directory returns the record of a directory that the swarm has created or is creating, or nil.
func Directory(s *store.Snapshot, dir string) *skepv1.HostDirectory {
	return directories().Get(s.Whole(), keyOf(dir))
}

// Directories returns all such records.
func Directories(s *store.Snapshot) []*skepv1.HostDirectory { return directories().List(s.Whole(), "") }

// Concerns reports whether an event changes such a record.
func Concerns(e model.Event) bool { return directories().Concerns(e) }

// Claim records the labeled directories of a task on its node, or returns why the task must wait. existing has, for each
// directory, that path if the node has it, or else its nearest parent that the node has.
//
// A node claims a new directory before and after it creates it. A crash in between is harmless, as no task has used it.
func Claim(tx *store.Tx, random io.Reader, t *api.Task, existing map[string]string) (wait string, _ error) {
	s := tx.Snapshot()
	node, dirs := s.Node(t.GetNodeId()), Labeled(t.GetServiceAnnotations(), t.GetSpec())
	for _, d := range Directories(s) {
		for _, dir := range dirs {
			wouldCreate := hostpath.Within(d.GetPath(), dir) && !hostpath.Within(d.GetPath(), existing[dir])
			if wouldCreate && (d.GetCreated() || d.GetNodeId() != node.GetId()) {
				return describeMissing(s, d, t), nil
			}
		}
	}
	for _, dir := range dirs {
		d, exists := Directory(s, dir), existing[dir] == dir
		confirms := exists && !d.GetCreated() && d.GetNodeId() == node.GetId()
		if d == nil || confirms || s.Node(d.GetNodeId()) == nil {
			d = &skepv1.HostDirectory{Path: dir, NodeId: node.GetId(), Hostname: model.NodeName(node), Created: exists}
			if err := directories().Put(tx, random, keyOf(dir), d); err != nil {
				return "", err
			}
		}
	}
	return "", nil
}

// NoteRestored records that a node has a directory of some slots from a backup. It replaces the one that the swarm has
// created on a node that is down or gone, and what the slots had on a removed node is not left behind.
func NoteRestored(tx *store.Tx, random io.Reader, dir string, slots []*skepv1.Slot, node *api.Node) error {
	isReplaced := func(u *skepv1.BindUse) bool {
		return u.GetNodeId() != "" && tx.Snapshot().Node(u.GetNodeId()) == nil && hostpath.Within(dir, u.GetPath())
	}
	for _, slot := range slots {
		if err := forget(tx, random, slot.GetService(), isReplaced); err != nil {
			return err
		}
	}
	if d := Directory(tx.Snapshot(), dir); d == nil || !down(tx.Snapshot().Node(d.GetNodeId())) {
		return nil
	}
	d := &skepv1.HostDirectory{Path: dir, NodeId: node.GetId(), Hostname: model.NodeName(node), Created: true}
	return directories().Put(tx, random, keyOf(dir), d)
}

func describeMissing(s *store.Snapshot, d *skepv1.HostDirectory, t *api.Task) string {
	text := fmt.Sprintf("directory %s is missing on node %s", d.GetPath(), model.NodeName(s.Node(t.GetNodeId())))
	if d.GetNodeId() != t.GetNodeId() {
		text += ", as its data is on node " + d.GetHostname()
	}
	return fmt.Sprintf("%s: restore it on %s, or create it there to start without the data", text, model.NodeName(s.Node(t.GetNodeId())))
}
