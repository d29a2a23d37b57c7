package history

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// keptWorking is the number of releases that have worked, and that no number of later revisions displaces. The last one
// may be the release that a user is about to find bad.
const keptWorking = 2

// retain stores the newest revision of a service. If that has Kept, the oldest goes that no Working release needs.
func retain(tx *store.Tx, service *api.Service, r Revision) error {
	known := Of(tx.Snapshot(), service.GetId())
	if len(known) < Kept {
		return put(tx, service, r)
	}
	needed := neededRevisions(tx.Snapshot(), service, known)
	at := len(known) - 1
	for slices.Contains(needed, known[at].Number) {
		at--
	}
	if at+1 < len(known) && known[at+1].replacedIn == 0 {
		older := known[at+1]
		older.replacedIn = max(1, known[at].stack)
		if err := put(tx, service, older); err != nil {
			return err
		}
	}
	return putInPlaceOf(tx, service, r, known[at].Number)
}

// neededRevisions returns the numbers of the revisions of a service that belong to Working releases.
func neededRevisions(s *store.Snapshot, service *api.Service, known []Revision) (numbers []uint64) {
	_, record := stackRecord(s, stackOf(service.GetSpec()))
	if record == nil {
		var list []StackRevision
		for _, r := range known {
			list = append(list, r.AsStack())
		}
		return Working(list)
	}
	for _, release := range record.GetWorking() {
		at := slices.IndexFunc(known, func(r Revision) bool { return r.stack <= release })
		if at < 0 { // the first revision shows that the service was added later
			at = len(known) - 1
		}
		numbers = append(numbers, known[at].Number)
	}
	return numbers
}

// Working returns the numbers of the last releases in a list that have worked, and that no rollback has left, newest
// first.
func Working(list []StackRevision) (numbers []uint64) {
	for at := 0; at < len(list) && len(numbers) < keptWorking; at++ {
		if !IsAdvisable(list, at) {
			continue
		}
		release := list[OriginOf(list, ReleaseOf(list, at))]
		isMixed := release.Who == AutomaticRollback // only some services have returned
		if !isMixed && !slices.Contains(numbers, release.Number) {
			numbers = append(numbers, release.Number)
		}
	}
	return numbers
}
