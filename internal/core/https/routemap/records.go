package routemap

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
)

// maxJournal bounds the journal of records. A node that is further behind is compared with all records.
const maxJournal = 1024

// message is a pointer to a protobuf message.
type message interface {
	comparable
	proto.Message
}

// records are messages by key, which are replaced when they change, and never modified.
type records[T message] struct {
	byKey map[string]T
	// journal has the keys of the latest changes, and serial counts all changes.
	journal []string
	serial  int
}

// put stores a message, or removes the key's for nil.
func (r *records[T]) put(key string, next T) {
	var none T
	if unchanged(r.byKey[key], next) == r.byKey[key] {
		return
	}
	if r.byKey == nil {
		r.byKey = map[string]T{}
	}
	r.byKey[key] = next
	if next == none {
		delete(r.byKey, key)
	}
	if len(r.journal) == maxJournal {
		r.journal = slices.Delete(r.journal, 0, maxJournal/2)
	}
	r.journal, r.serial = append(r.journal, key), r.serial+1
}

// sentRecords are those that a node has, as of a serial. The zero value has none.
type sentRecords[T message] struct {
	byKey  map[string]T
	serial int
}

// since returns the records that differ from those that were sent and the keys that are gone, both sorted by key, and
// then notes them as sent.
func (r *records[T]) since(sent *sentRecords[T]) (changed []T, removed []string) {
	var keys []string
	if behind := r.serial - sent.serial; behind <= len(r.journal) {
		keys = slices.Clone(r.journal[len(r.journal)-behind:])
	} else {
		keys = slices.AppendSeq(slices.Collect(maps.Keys(r.byKey)), maps.Keys(sent.byKey))
	}
	sent.serial = r.serial
	if sent.byKey == nil {
		sent.byKey = map[string]T{}
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		switch current, exists := r.byKey[key]; {
		case current == sent.byKey[key]:
		case exists:
			changed, sent.byKey[key] = append(changed, current), current
		default:
			removed = append(removed, key)
			delete(sent.byKey, key)
		}
	}
	return changed, removed
}

// unchanged returns old if next equals it, so that updates can compare records by identity.
func unchanged[T proto.Message](old, next T) T {
	if proto.Equal(old, next) {
		return old
	}
	return next
}
