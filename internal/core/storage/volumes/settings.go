package volumes

import (
	"cmp"
	"errors"
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func settings() store.Setting[*skepv1.VolumeSettings] {
	return store.Setting[*skepv1.VolumeSettings]{
		Kind: model.VolumeSettingsKind, Description: "whether services wait for their data by default",
	}
}

// Settings returns the swarm's settings for volumes, which may be nil. The caller owns them.
func Settings(s *store.Snapshot) *skepv1.VolumeSettings { return settings().Get(s) }

func editSettings(tx *store.Tx, random io.Reader, edit func(*skepv1.VolumeSettings)) error {
	edited := cmp.Or(Settings(tx.Snapshot()), new(skepv1.VolumeSettings))
	edit(edited)
	return settings().Put(tx, random, edited)
}

// SetProtection decides whether Protectable services wait for their data.
func SetProtection(tx *store.Tx, random io.Reader, on bool) error {
	return editSettings(tx, random, func(s *skepv1.VolumeSettings) { s.Protect, s.Chosen = on, true })
}

// ProtectableServices returns the sorted names of the Protectable services.
func ProtectableServices(s *store.Snapshot) (names []string) {
	for service := range s.Services() {
		if Protectable(service.GetSpec()) {
			names = append(names, model.NameOf(service))
		}
	}
	slices.Sort(names)
	return names
}

// DirectoryServices returns the sorted names of the services that wait for their node only because of a directory.
func DirectoryServices(s *store.Snapshot) (names []string) {
	for service := range s.Services() {
		if spec := service.GetSpec(); keepsDirectory(spec) && Protects(s, spec) {
			names = append(names, model.NameOf(service))
		}
	}
	slices.Sort(names)
	return names
}

// unreported returns the names of the nodes that have not reported their volumes since the state was restored.
func unreported(s *store.Snapshot) (names []string) {
	for _, id := range Settings(s).GetUnreported() {
		if n := s.Node(id); n != nil {
			names = append(names, model.NodeName(n))
		}
	}
	slices.Sort(names)
	return names
}

// MarkRestored notes that the records are those of a restored state, which the nodes may be ahead of.
func MarkRestored(tx *store.Tx, random io.Reader) error {
	rs := open(tx.Snapshot())
	for _, r := range rs.all() {
		for _, u := range r.GetUsers() {
			u.Unconfirmed = !isPin(r.GetName())
		}
	}
	var nodes, managers []string
	for n := range tx.Snapshot().Nodes() {
		if model.IsSkep(n.GetDescription()) { // Docker Engines do not report
			nodes = append(nodes, n.GetId())
			if feature.Manages(n) {
				managers = append(managers, model.NodeName(n))
			}
		}
	}
	slices.Sort(managers)
	return errors.Join(rs.save(tx, random), editSettings(tx, random, func(s *skepv1.VolumeSettings) {
		s.Unreported, s.FormerManagers = nodes, managers
	}))
}
