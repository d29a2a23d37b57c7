package backups

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file tells a recovered swarm from the one whose state it has. Both have the same ID, and both may be running.
//
// A later generation adds its name to the ID in SwarmTag. So every earlier release takes its backups for those of another
// swarm, and neither deletes them nor counts them among its own.

// FirstGeneration is what users call the generation that has no name.
const FirstGeneration = "first"

// generationLayout formats the time at which a generation began as its name. Names sort as their times do.
const generationLayout = "20060102-150405"

// silentAfter is for how long an earlier generation is reported after its last write. It writes at least once a day.
const silentAfter = 48 * time.Hour

func generation() store.Setting[*skepv1.Generation] {
	return store.Setting[*skepv1.Generation]{Kind: model.GenerationKind, Description: "the generation of a recovered swarm"}
}

// Owner is one generation of a swarm.
type Owner struct {
	// Name is the value of SwarmTag in its snapshots.
	Name string
	// Ancestors are as in skepv1.Generation.
	Ancestors []*skepv1.BackupWriter
}

// OwnerOf returns the generation of a state.
func OwnerOf(s *store.Snapshot) Owner {
	g := generation().Get(s.Whole())
	return Owner{Name: strings.TrimSuffix(s.Whole().Cluster().GetId()+"."+g.GetName(), "."), Ancestors: g.GetAncestors()}
}

// SwarmOf returns the ID of the swarm in the name of an Owner.
func SwarmOf(owner string) string {
	id, _, _ := strings.Cut(owner, ".")
	return id
}

// GenerationOf returns what users call the generation in the name of an Owner.
func GenerationOf(owner string) string {
	_, name, _ := strings.Cut(owner, ".")
	return cmp.Or(name, FirstGeneration)
}

// Began returns when the Owner with a name began; the zero time for a first generation.
func Began(owner string) time.Time {
	at, _ := time.Parse(generationLayout, GenerationOf(owner))
	return at
}

// Follows reports whether one Owner is a later generation of the swarm of another, by their names.
func Follows(later, earlier string) bool {
	return SwarmOf(later) == SwarmOf(earlier) && Began(later).After(Began(earlier))
}

// Owns reports whether a snapshot is part of its history: it has made it, or an ancestor has before it was replaced.
func (o Owner) Owns(writer string, at time.Time) bool {
	return writer == o.Name || slices.ContainsFunc(o.Ancestors, func(a *skepv1.BackupWriter) bool {
		return a.GetSwarm() == writer && at.Before(a.GetTime().AsTime())
	})
}

// hasReplaced reports whether a write that it does not own is known to be unwanted: that of an ancestor, or of an earlier
// generation since this one began. Any other may have the newest data, as after the restore of an old state.
func (o Owner) hasReplaced(writer string, at time.Time) bool {
	isAncestor := slices.ContainsFunc(o.Ancestors, func(a *skepv1.BackupWriter) bool { return a.GetSwarm() == writer })
	return isAncestor || Follows(o.Name, writer) && !at.Before(Began(o.Name))
}

// IsSecondWriter reports whether a write is that of a later generation, or of an earlier one since this one began.
func (o Owner) IsSecondWriter(w *skepv1.BackupWriter) bool {
	if w.GetSwarm() == o.Name || SwarmOf(w.GetSwarm()) != SwarmOf(o.Name) {
		return false
	}
	return Follows(w.GetSwarm(), o.Name) || !w.GetTime().AsTime().Before(Began(o.Name))
}

// SecondWriter returns the last write of the latest generation that IsSecondWriter, or nil. Any of the writes may be nil.
func (o Owner) SecondWriter(writes ...*skepv1.BackupWriter) (last *skepv1.BackupWriter) {
	for _, w := range writes {
		isLater := cmp.Or(Began(w.GetSwarm()).Compare(Began(last.GetSwarm())), w.GetTime().AsTime().Compare(last.GetTime().AsTime())) > 0
		if o.IsSecondWriter(w) && (last == nil || isLater) {
			last = w
		}
	}
	return last
}

// Writes returns who has made some backups, and when.
func Writes(list []*skepv1.VolumeBackup) (writes []*skepv1.BackupWriter) {
	for _, b := range list {
		writes = append(writes, &skepv1.BackupWriter{Swarm: b.GetSwarm(), Time: b.GetTime()})
	}
	return writes
}

// StateWrite returns who has stored a snapshot of the swarm's state, and when.
func StateWrite(s Snapshot) *skepv1.BackupWriter {
	return &skepv1.BackupWriter{Swarm: s.Value(SwarmTag) + s.Value(ExtraSwarmTag), Time: timestamppb.New(s.Time)}
}

// ActiveSecondWriter returns the second writer of a target that a user has to deal with, or nil. An earlier generation
// stops counting once it is silent. A later one does not, because a recovery could choose it.
func ActiveSecondWriter(s *store.Snapshot, t *skepv1.BackupTarget, clock time.Time) *skepv1.BackupWriter {
	owner := OwnerOf(s)
	w := owner.SecondWriter(t.GetSecondWriter())
	if !Follows(w.GetSwarm(), owner.Name) && clock.Sub(w.GetTime().AsTime()) > silentAfter {
		return nil
	}
	return w
}

// BeginGeneration makes the swarm a new generation, which follows all that it knows of. Other are the writes that a
// target has shown. It requests a backup of the state on each target, so that these know the generation.
func BeginGeneration(tx *store.Tx, random io.Reader, clock time.Time, others ...*skepv1.BackupWriter) (*skepv1.Generation, error) {
	owner, targets := OwnerOf(tx.Snapshot()), Targets(tx.Snapshot())
	times := []time.Time{clock, Began(owner.Name)}
	for _, t := range targets {
		others = append(others, t.GetSecondWriter())
	}
	for _, w := range others { // the clocks of the generations may differ
		times = append(times, Began(w.GetSwarm()), past(w.GetTime(), clock))
	}
	began := slices.MaxFunc(times, time.Time.Compare).Truncate(time.Second).Add(time.Second)
	g := &skepv1.Generation{
		Name:      began.UTC().Format(generationLayout),
		Ancestors: append(owner.Ancestors, &skepv1.BackupWriter{Swarm: owner.Name, Time: timestamppb.New(began)}),
	}
	for _, t := range targets {
		if t.GetSwarm() {
			t.SwarmRequests++
		}
		t.SecondWriter = nil
		if err := PutTarget(tx, random, t); err != nil {
			return nil, err
		}
	}
	return g, generation().Put(tx, random, g)
}
