package upgrade

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Refusal returns the error for a request that needs a state with all migrations, or nil if s has them.
func Refusal(s *store.Snapshot) error {
	if !migrate.Pending(s) {
		return nil
	}
	next := "try again in a moment"
	if older := olderManagers(s, feature.LevelNewest); len(older) > 0 {
		next = "upgrade " + strings.Join(older, ", ") + " with `skep nodes upgrade`"
	}
	return model.Errorf(model.Unavailable, "the swarm is being upgraded, and accepts this request only afterwards: %s. "+
		"Until then, use the docker client, or the previous skep with a manager that is not upgraded", next)
}

// Overview returns the swarm's feature level, and the managers that are older than others.
func Overview(s *store.Snapshot) *skepv1.LevelOverview {
	newest := s.Level()
	for n := range s.Nodes() {
		if feature.Manages(n) {
			newest = max(newest, feature.LevelOf(n.GetDescription()))
		}
	}
	return &skepv1.LevelOverview{Level: uint32(s.Level()), Newest: uint32(newest), WaitsFor: olderManagers(s, newest)}
}

// olderManagers returns the sorted names and versions of the managers that have described themselves with a lower level.
func olderManagers(s *store.Snapshot, level feature.Level) (names []string) {
	for n := range s.Nodes() {
		if feature.IsOlderManager(n, level) {
			names = append(names, model.NodeName(n)+" ("+feature.VersionOf(n)+")")
		}
	}
	slices.Sort(names)
	return names
}
