package manager

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Limits of one raft entry; the excess goes into the next one.
const (
	maxObjects = replica.EntryObjects
	maxBytes   = replica.EntryBytes
)

// unit is a set of changes decided from one view, which must be proposed atomically.
type unit struct {
	key     string // the ID to requeue if the unit is stale
	changes []model.Change
	// uses are records that the decision depends on and does not write.
	uses []model.Object
}

// size returns the approximate size of the unit in the log, in bytes.
func (u *unit) size() int {
	n := 0
	for _, c := range u.changes {
		n += size(c)
	}
	return n
}

// size returns the approximate size of a change in the log, in bytes.
func size(c model.Change) int { return proto.Size(c.Object) + 16 }

// fitting returns how many of the leading changes fit in one entry.
func fitting(changes []model.Change) int {
	bytes := 0
	for i, c := range changes {
		bytes += size(c)
		if i > 0 && (i == maxObjects || bytes > maxBytes) {
			return i
		}
	}
	return len(changes)
}

// batch collects units for one entry, or a few where one does not hold them all.
type batch struct {
	units   []unit
	sizes   []int // of units
	objects int
	bytes   int
}

// add appends a unit.
func (b *batch) add(u unit) {
	b.units = append(b.units, u)
	b.sizes = append(b.sizes, u.size())
	b.objects += len(u.changes)
	b.bytes += b.sizes[len(b.sizes)-1]
}

// entries splits the units into groups that each fit in one entry.
func (b *batch) entries() [][]unit {
	var out [][]unit
	from, objects, bytes := 0, 0, 0
	for i, u := range b.units {
		if i > from && (objects+len(u.changes) > maxObjects || bytes+b.sizes[i] > maxBytes) {
			out = append(out, b.units[from:i])
			from, objects, bytes = i, 0, 0
		}
		objects += len(u.changes)
		bytes += b.sizes[i]
	}
	return append(out, b.units[from:])
}

// tasks returns the tasks that the batch writes, by id.
func (b *batch) tasks() map[string]*api.Task {
	out := make(map[string]*api.Task)
	for _, u := range b.units {
		for _, c := range u.changes {
			if t, ok := c.Object.(*api.Task); ok && c.Kind != model.Remove {
				out[t.GetId()] = t
			}
		}
	}
	return out
}

func (b *batch) full() bool { return b.objects >= maxObjects || b.bytes >= maxBytes }

// propose commits a batch. It skips the units whose view has become stale, and returns them.
func (m *Manager) propose(ctx context.Context, b *batch) (stale []*unit, err error) {
	if len(b.units) == 0 {
		return nil, nil
	}
	begin := time.Now()
	for _, units := range b.entries() {
		_, err = m.state.Update(ctx, func(tx *store.Tx) error {
			for i := range units {
				u := &units[i]
				if !current(tx.Snapshot(), u) {
					stale = append(stale, u)
					continue
				}
				if slices.ContainsFunc(u.changes[:min(2, len(u.changes))], createsRollouts) {
					if err := rollout.DefineKind(tx); err != nil {
						return err
					}
				}
				if err := tx.Apply(u.changes); err != nil {
					return err
				}
			}
			if err := history.RecordRollbacks(tx); err != nil {
				return err
			}
			return reruns.Record(tx, rand.Reader)
		})
		if err != nil {
			break
		}
	}
	if err == nil {
		m.metrics.batch.Observe(time.Since(begin).Seconds())
	}
	m.metrics.conflicts.Add(float64(len(stale)))
	return stale, err
}

func createsRollouts(c model.Change) bool {
	return c.Kind == model.Create && rollout.ServiceOf(c.Object) != ""
}

// current reports whether the records that a unit was decided from are unchanged.
func current(s *store.Snapshot, u *unit) bool {
	for _, o := range u.uses {
		if !same(s, o) {
			return false
		}
	}
	for _, c := range u.changes {
		if c.Kind == model.Create {
			if s.Get(model.TableOf(c.Object), c.Object.GetId()) != nil {
				return false
			}
			continue
		}
		if !same(s, c.Object) {
			return false
		}
	}
	return true
}

// same reports whether the stored record has the version of the one that was read.
func same(s *store.Snapshot, read model.Object) bool {
	stored := s.Get(model.TableOf(read), read.GetId())
	return stored != nil && stored.GetMeta().GetVersion().GetIndex() == read.GetMeta().GetVersion().GetIndex()
}
