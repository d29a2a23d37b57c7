// Package migrate brings the state that any earlier release has stored to the shape and the defaults of this one.
//
// Migrations are ordinary writes. A new leader makes them before it starts anything else (control/upgrade), and a restore
// makes them in memory (control/statebackup). They never run while a log is loaded or applied, because replicas would
// diverge. The state counts the finished ones, so another leader resumes, and none overrides a later choice of a user.
// The functions are pure.
package migrate

import (
	"fmt"
	"io"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// A step is one migration. It stops once the transaction has about limit changes, and reports whether it has finished.
// It must be idempotent, and must change no spec of a service and no task. IDs are taken from random.
type step func(tx *store.Tx, random io.Reader, limit int) (done bool, err error)

// steps returns the migrations in order. The state stores a position in this list, so only append to it.
func steps() []step {
	return []step{
		raiseLevel(23, "1.3.0"),
		settleHeartbeat,
		volumes.ConvertSlots,
		volumes.StoreHomes,
		storeRollouts,
		storeLeftServices,
		removeReleaseDefaults,
		protectVolumes,
		guardGitStacks,
		guardRoutes,
		enableAutoPrune,
		notifyDeployments,
		interruptDeployments,
		assumeMigrations,
		announceDirectories,
		holdOversizedData,
	}
}

// Pending reports whether a swarm's state lacks a migration. A state without a swarm lacks none.
func Pending(s *store.Snapshot) bool {
	return int(s.Migrations()) < len(steps()) && s.Cluster() != nil
}

// Next continues the first migration that the state lacks, with about limit changes. Repeat it while they are Pending.
func Next(tx *store.Tx, random io.Reader, limit int) error {
	if !Pending(tx.Snapshot()) {
		return nil
	}
	finished := tx.Snapshot().Migrations()
	done, err := steps()[finished](tx, random, limit)
	if err != nil {
		return fmt.Errorf("migration %d: %w", finished+1, err)
	}
	if !done {
		return nil
	}
	return tx.SetMigrations(random, finished+1)
}

// Skip gives a new swarm the level of this version, and counts all migrations as finished.
func Skip(tx *store.Tx, random io.Reader) error {
	if err := tx.RaiseLevel(random, feature.LevelNewest, feature.NewestVersion); err != nil {
		return err
	}
	return tx.SetMigrations(random, uint32(len(steps())))
}

// raiseLevel returns the first step of a release. Managers of earlier releases stop at its entry.
func raiseLevel(to feature.Level, since string) step {
	return func(tx *store.Tx, random io.Reader, _ int) (bool, error) {
		return true, tx.RaiseLevel(random, to, since)
	}
}

// each calls change for one item after the other, until the transaction has limit changes. It reports whether it has
// reached the end. change must write nothing for an item that it has already changed.
func each[T any](tx *store.Tx, limit int, items []T, change func(T) error) (done bool, _ error) {
	for _, item := range items {
		if len(tx.Events()) >= limit {
			return false, nil
		}
		if err := change(item); err != nil {
			return false, err
		}
	}
	return true, nil
}
