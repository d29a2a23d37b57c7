package volumes

import (
	"cmp"
	"errors"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file loads and stores records.

func records() store.Collection[*record] {
	return store.Collection[*record]{Kind: model.VolumeKind, Description: "the copies and the users of a local volume"}
}

func indexes() store.Collection[*skepv1.SlotIndex] {
	return store.Collection[*skepv1.SlotIndex]{Kind: model.VolumeIndexKind, Description: "the local volumes of a service's slot"}
}

// keyOf returns the key of a record. Keys ignore case, and the names of volumes do not.
func keyOf(name string) string {
	var key strings.Builder
	for _, r := range name {
		if unicode.IsUpper(r) || r == '^' {
			key.WriteByte('^')
		}
		key.WriteRune(r)
	}
	return key.String()
}

func slotKey(slot Slot) string {
	return slot.GetService() + "/" + strconv.FormatUint(slot.GetSlot(), 10)
}

// Concerns reports whether an event may change the result of Locate for a task that waits.
func Concerns(e model.Event) bool {
	if service, ok := cmp.Or(e.New, e.Old).(*api.Service); ok { // its tasks may be protected, or it may write to a home
		return Tracked(service.GetSpec())
	}
	r, _ := e.New.(*api.Resource)
	isRecord := records().Concerns(e) || primaries().Concerns(e)
	return isRecord || r.GetKind() == model.VolumeSettingsKind || hostdirs.Concerns(e) || holds.Concerns(e) || recoveries.Concerns(e)
}

// NamesIn returns the names of the volume and of the services in the resource of a record, and nil for other resources.
func NamesIn(resource *api.Resource) []string {
	r := records().Decode(resource)
	if r == nil {
		return nil
	}
	names := []string{r.GetName()}
	for _, u := range r.GetUsers() {
		names = append(names, u.GetService())
	}
	return names
}

// recordSet holds the records that one operation has read, whatever the snapshot's scope. Its records may be edited.
type recordSet struct {
	s *store.Snapshot
	// loaded are the records by name, and stored the resources that they were decoded from.
	loaded map[string]*record
	stored map[string]*api.Resource
	hasAll bool
	// primary has the stored primary slots that have been read, by service. newPrimary is one to store, or nil.
	primary    map[string]uint64
	newPrimary *skepv1.Slot
}

func open(s *store.Snapshot) *recordSet {
	return &recordSet{s: s.Whole(), loaded: map[string]*record{}, stored: map[string]*api.Resource{}, primary: map[string]uint64{}}
}

// get returns the record with a name, which is empty if there is none.
func (rs *recordSet) get(name string) *record {
	if r := rs.loaded[name]; r != nil {
		return r
	}
	stored := records().Resource(rs.s, keyOf(name))
	return rs.load(cmp.Or(records().Decode(stored), &record{Name: name}), stored)
}

func (rs *recordSet) load(r *record, stored *api.Resource) *record {
	rs.loaded[r.GetName()], rs.stored[r.GetName()] = r, stored
	for _, u := range r.GetUsers() {
		rs.refresh(r, u)
	}
	return r
}

// refresh derives from a consumer's service, while that exists, how it uses the volume.
func (rs *recordSet) refresh(r *record, u *consumer) {
	service := Service(rs.s, u)
	if service == nil {
		return
	}
	spec := service.GetSpec()
	m := first(mountsOf(standIn(service, u.GetSlot())), func(m mount) bool { return m.name == r.GetName() })
	if unmounted := m.name == "" || global(spec); unmounted != u.GetUnmounted() {
		u.Unmounted, u.Accepted = unmounted, false
	}
	if !u.GetUnmounted() && m.readOnly == u.GetReadOnly() { // data keeps the protection that it had when it was last written
		u.Source = m.source
		u.Stay, u.Protected, u.Guarded = volumespec.Stays(spec.GetAnnotations()), Protects(rs.s, spec),
			volumespec.GuardsData(spec.GetAnnotations())
	} else if !u.GetUnmounted() && writes(u) { // a task of an earlier revision may still write
		u.Protected = u.GetProtected() || Protects(rs.s, spec)
	}
}

// all returns all records, by name.
func (rs *recordSet) all() []*record {
	if rs.hasAll {
		return rs.sorted()
	}
	rs.hasAll = true
	for stored := range rs.s.Below(records().Kind) {
		if r := records().Decode(stored); r != nil && rs.loaded[r.GetName()] == nil {
			rs.load(r, stored)
		}
	}
	return rs.sorted()
}

func (rs *recordSet) sorted() []*record {
	list := slices.Collect(maps.Values(rs.loaded))
	store.SortBy(list, (*record).GetName, strings.Compare)
	return list
}

// use is a consumer with its record.
type use struct {
	*consumer

	record *record
}

// current returns the copy that the consumer is bound to, or nil.
func (u use) current() *nodeCopy { return copyOn(u.record, u.GetNodeId()) }

// uses returns the stored uses of a slot, by the name of the volume.
func (rs *recordSet) uses(slot Slot) []use {
	return rs.usesAmong(slot, indexes().Get(rs.s, slotKey(slot)).GetVolumes())
}

// usesAmong is uses for the names in the slot's index, which it sorts.
func (rs *recordSet) usesAmong(slot Slot, names []string) (list []use) {
	slices.Sort(names)
	for _, name := range names {
		if u := consumerOf(rs.get(name), slot); u != nil {
			list = append(list, use{u, rs.get(name)})
		}
	}
	return list
}

// slots returns the slots that are consumers, of the service with a name or of all for "", by name and number.
func (rs *recordSet) slots(service string) (list []*skepv1.Slot) {
	for _, index := range indexes().List(rs.s, service) {
		list = append(list, index.GetSlot())
	}
	return sortSlots(list)
}

// sortSlots sorts slots in place by name and number, and returns them without duplicates.
func sortSlots(list []*skepv1.Slot) []*skepv1.Slot {
	slices.SortFunc(list, compareSlots)
	return slices.CompactFunc(list, func(a, b *skepv1.Slot) bool { return sameSlot(a, b) })
}

func compareSlots(a, b *skepv1.Slot) int {
	return cmp.Or(cmp.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetSlot(), b.GetSlot()))
}

// ensureConsumer returns a slot as a consumer of a volume, and adds it if it is none.
func (rs *recordSet) ensureConsumer(slot Slot, m mount) use {
	r := rs.get(m.name)
	u := consumerOf(r, slot)
	if u == nil {
		u = &consumer{Service: slot.GetService(), Slot: slot.GetSlot(), Source: m.source, ReadOnly: m.readOnly}
		r.Users = append(r.Users, u)
		rs.refresh(r, u)
	}
	return use{u, r}
}

// changed completes the changes to the loaded records, and returns those that differ from the stored ones.
func (rs *recordSet) changed() []*record {
	return slices.DeleteFunc(rs.sorted(), func(r *record) bool {
		rs.settleHome(r)
		trim(r)
		stored := records().Decode(rs.stored[r.GetName()])
		return proto.Equal(r, stored) || isEmpty(r) && isEmpty(stored)
	})
}

func isEmpty(r *record) bool { return len(r.GetCopies())+len(r.GetUsers()) == 0 }

// save stores the changed records. The transaction must be at the set's snapshot as far as records are concerned.
func (rs *recordSet) save(tx *store.Tx, random io.Reader) error {
	_, err := Update{rs}.Save(tx, random, math.MaxInt)
	return err
}

// Update is a change to records that has not been stored.
type Update struct{ records *recordSet }

// Empty reports whether there is nothing to store.
func (u Update) Empty() bool {
	return len(u.records.changed()) == 0 && u.records.newPrimary == nil
}

// Save stores the update in the transaction from whose snapshot it was made. It stops once that has about limit changes,
// and reports whether more remain.
func (u Update) Save(tx *store.Tx, random io.Reader, limit int) (more bool, _ error) {
	for _, r := range u.records.changed() {
		if len(tx.Events()) >= limit {
			return true, nil
		}
		if err := u.records.put(tx, random, r); err != nil {
			return false, err
		}
	}
	return false, u.records.savePrimary(tx, random)
}

// put stores a record, or removes an empty one, and updates the indexes of its consumers.
func (rs *recordSet) put(tx *store.Tx, random io.Reader, r *record) error {
	key := keyOf(r.GetName())
	resource := records().Resource(tx.Snapshot().Whole(), key)
	was := records().Decode(resource)
	var errs []error
	for _, u := range was.GetUsers() {
		if consumerOf(r, u) == nil {
			errs = append(errs, setIndexed(tx, random, u, r.GetName(), false))
		}
	}
	for _, u := range r.GetUsers() {
		if consumerOf(was, u) == nil {
			errs = append(errs, setIndexed(tx, random, u, r.GetName(), true))
		}
	}
	switch {
	case !isEmpty(r):
		errs = append(errs, records().Put(tx, random, key, r))
	case resource != nil:
		errs = append(errs, tx.Remove(model.Resources, resource.GetId()))
	}
	return errors.Join(errs...)
}

func setIndexed(tx *store.Tx, random io.Reader, slot Slot, name string, listed bool) error {
	resource := indexes().Resource(tx.Snapshot().Whole(), slotKey(slot))
	names := slices.DeleteFunc(indexes().Decode(resource).GetVolumes(), func(o string) bool { return o == name })
	if listed {
		names = append(names, name)
	}
	if len(names) == 0 {
		return errors.Join(tx.Remove(model.Resources, resource.GetId()), forgetPrimary(tx, slot))
	}
	return indexes().Put(tx, random, slotKey(slot), &skepv1.SlotIndex{Slot: SlotOf(slot), Volumes: names})
}
