package backups

import (
	"cmp"
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func dismissed() store.Setting[*skepv1.DismissedPlaces] {
	return store.Setting[*skepv1.DismissedPlaces]{Kind: model.DismissedPlacesKind, Description: "the data that may lack a backup"}
}

func placeKey(p *skepv1.Place) string { return p.GetService() + ":" + p.GetPath() }

// judge decides whether it is a problem that a place has no backup. slot is the one that should store it, or nil. Status
// reports misconfigured backups and anonymous volumes by themselves.
func (u *use) judge(slot *Slot, dismissedKeys []string) {
	_, isListed := slices.BinarySearch(dismissedKeys, placeKey(u.Place))
	u.isDismissed = isListed && u.GetReason() != tooLarge || u.GetKind() == skepv1.Place_ANONYMOUS_VOLUME
	isMisconfigured := slot != nil && slot.Err != nil
	u.Problem = u.GetCoverage() == skepv1.Place_NOT_COVERED && u.isAsked && !u.isDismissed && !isMisconfigured
}

// Unaccepted returns the uncovered places that no user has dismissed. Only some of them are a problem.
func (inv *Inventory) Unaccepted() (list []*skepv1.Place) {
	for _, u := range inv.uses {
		if u.GetService() != "" && u.GetCoverage() == skepv1.Place_NOT_COVERED && !u.isDismissed && inv.sees(u.owner) {
			list = append(list, u.Place)
		}
	}
	return list
}

// Dismiss accepts that the places which are uncovered now have no backup, and returns them. Those that are oversized stay
// a problem.
func Dismiss(tx *store.Tx, random io.Reader) ([]*skepv1.Place, error) {
	choices := &skepv1.DismissedPlaces{Oversized: dismissed().Get(tx.Snapshot()).GetOversized()}
	for _, p := range Take(tx.Snapshot()).Uncovered("") {
		choices.Keys = append(choices.Keys, placeKey(p))
	}
	choices.Keys = slices.Compact(slices.Sorted(slices.Values(choices.GetKeys())))
	if err := dismissed().Put(tx, random, choices); err != nil {
		return nil, err
	}
	return Take(tx.Snapshot()).Uncovered(""), nil
}

// RecordOversized lists the places that the last backups have left out because of their size.
func RecordOversized(tx *store.Tx, random io.Reader) error {
	inv, choices := Take(tx.Snapshot()), cmp.Or(dismissed().Get(tx.Snapshot()), new(skepv1.DismissedPlaces))
	for _, u := range inv.uses {
		slot := inv.stored[u.location()]
		if slot == nil {
			continue
		}
		isTooLarge := func(r *skepv1.PlaceReport) bool {
			return r.GetName() == u.GetName() && r.GetOmission() == skepv1.PlaceReport_TOO_LARGE
		}
		if slices.ContainsFunc(slices.Concat(slot.Status.GetLast().GetPlaces(), slot.Status.GetGood().GetPlaces()), isTooLarge) {
			choices.Oversized = append(choices.Oversized, placeKey(u.Place))
		}
	}
	if len(choices.GetOversized()) == 0 {
		return nil
	}
	return dismissed().Put(tx, random, choices)
}

// holdOversized uncovers the places that RecordOversized has listed, unless a service includes them.
func (inv *Inventory) holdOversized(keys []string) {
	for _, listed := range inv.uses {
		if !slices.Contains(keys, placeKey(listed.Place)) {
			continue
		}
		users := []*use{listed}
		if listed.GetNodeId() != "" {
			users = inv.usesAt[listed.location()]
		}
		if slices.ContainsFunc(users, func(u *use) bool { return slices.Contains(u.include, u.GetPath()) }) {
			continue
		}
		for _, u := range users {
			u.isOversized = true
			u.uncover(tooLarge, includeAdvice(u.Place)+" or to "+ExcludeLabel)
		}
	}
}
