package clustervol

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// AdoptLabel is the volume label that holds the driver's ID of existing storage. The driver then creates nothing.
const AdoptLabel = "skep.adopt"

// SecretInUse is part of the error that refuses to remove the secret of a volume. Clients recognize the error by it.
const SecretInUse = "is in use by the following cluster volume" //nolint:gosec // not a credential

// Docker's record of a volume has no fields for these, so they are kept in the indices of its annotations.
const (
	// requestedKey is present once the driver may have been asked to create the storage.
	requestedKey = "skep.requested"
	// storageNameKey holds the name that it is asked to use. Volumes that were requested before LevelVolumes have none.
	storageNameKey = "skep.storage-name"
	// errorKey holds why the volume could not be created, grown or deleted.
	errorKey = "skep.error"
	// failingKey holds when the failures began, once the text of one has changed.
	failingKey = "skep.failing"
	// expandKey holds the size to which nodes must expand the file system.
	expandKey = "skep.expand"
	// slotKey has one entry for each slot that got the volume from its group.
	slotKey = "skep.slot"
)

// Entries that Skep adds to a publish context. Drivers and clients never see them.
const (
	privatePrefix = "skep."
	// driverNodeKey holds the driver's ID of the node, which is needed to detach from a node that has been removed.
	driverNodeKey = "skep.driver-node"
	// attachmentKey distinguishes successive attachments to one node.
	attachmentKey = "skep.attachment"
)

// All yields the volumes of a snapshot in the order of their IDs.
func All(s *store.Snapshot) iter.Seq[*api.Volume] {
	return func(yield func(*api.Volume) bool) {
		for o := range s.All(model.Volumes) {
			if v, ok := o.(*api.Volume); ok && !yield(v) {
				return
			}
		}
	}
}

// Get returns the volume with an ID, or nil.
func Get(s *store.Snapshot, id string) *api.Volume {
	v, _ := s.Get(model.Volumes, id).(*api.Volume)
	return v
}

// Find returns the volume with an ID or a name, or nil.
func Find(s *store.Snapshot, typed string) *api.Volume {
	if v := Get(s, typed); v != nil {
		return v
	}
	return Get(s, s.IDByName(model.Volumes, typed))
}

// Matches reports whether a mount's source names a volume or its group.
func Matches(v *api.Volume, source string) bool {
	if group, ok := strings.CutPrefix(source, volumespec.GroupPrefix); ok {
		return group != "" && v.GetSpec().GetGroup() == group
	}
	return strings.EqualFold(model.NameOf(v), source)
}

// Exclusive reports whether a volume may be attached to only one node at a time.
func Exclusive(mode *api.VolumeAccessMode) bool {
	return mode.GetScope() == api.VolumeAccessMode_SINGLE_NODE || mode.GetSharing() == api.VolumeAccessMode_NONE
}

// Driver returns the name of a volume's driver.
func Driver(v *api.Volume) string { return v.GetSpec().GetDriver().GetName() }

// SameDriver reports whether two names mean the same driver. The default tag of a plugin is optional.
func SameDriver(a, b string) bool {
	return strings.TrimSuffix(a, ":latest") == strings.TrimSuffix(b, ":latest")
}

// Adopted returns the value of a volume's AdoptLabel.
func Adopted(v *api.Volume) string { return v.GetSpec().GetAnnotations().GetLabels()[AdoptLabel] }

// StorageName returns the name under which the driver creates a volume's storage. It includes the volume's ID, so that
// two swarms on one storage system never get the same storage. It has at most 63 characters.
func StorageName(v *api.Volume) string {
	return cmp.Or(note(v, storageNameKey), withID(model.NameOf(v), v))
}

func withID(name string, v *api.Volume) string { return name[:min(len(name), 37)] + "-" + v.GetId() }

// portableName returns a storage name that the common providers accept: a letter, followed by lower-case letters,
// digits and hyphens.
func portableName(v *api.Volume) string {
	words := strings.FieldsFunc(strings.ToLower(model.NameOf(v)), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
	if len(words) == 0 || words[0][0] < 'a' {
		words = slices.Insert(words, 0, "v")
	}
	return withID(strings.Join(words, "-"), v)
}

// Failure returns why a volume could not be created, grown or deleted, or "".
func Failure(v *api.Volume) string { return note(v, errorKey) }

// FailingSince returns when the calls for a volume began to fail. Without a note that is the last write of the record,
// because a failure that repeats word for word is not written again.
func FailingSince(v *api.Volume) time.Time {
	if since, err := time.Parse(time.RFC3339, note(v, failingKey)); err == nil {
		return since
	}
	return v.GetMeta().GetUpdatedAt().AsTime()
}

// failing reports whether a volume's record holds the error of a call.
func failing(v *api.Volume) bool {
	return Failure(v) != "" ||
		slices.ContainsFunc(v.GetPublishStatus(), func(st *api.VolumePublishStatus) bool { return st.GetMessage() != "" })
}

// StatusOn returns a volume's publish status on a node, or nil.
func StatusOn(v *api.Volume, nodeID string) *api.VolumePublishStatus {
	for _, st := range v.GetPublishStatus() {
		if st.GetNodeId() == nodeID {
			return st
		}
	}
	return nil
}

// DriverContext returns a publish context without the entries that Skep added.
func DriverContext(context map[string]string) map[string]string {
	context = maps.Clone(context)
	maps.DeleteFunc(context, func(key, _ string) bool { return strings.HasPrefix(key, privatePrefix) })
	return context
}

// Assignment returns what a node must know to mount a volume, or to unmount it if release is true. It returns nil if
// the volume is not attached to the node. The secrets are left to the caller.
func Assignment(v *api.Volume, nodeID string) (a *api.VolumeAssignment, release bool) {
	st := StatusOn(v, nodeID)
	release = st.GetState() == api.VolumePublishStatus_PENDING_NODE_UNPUBLISH
	if st.GetState() != api.VolumePublishStatus_PUBLISHED && !release {
		return nil, false
	}
	context := map[string]string{}
	maps.Copy(context, st.GetPublishContext())
	if size := note(v, expandKey); size != "" {
		context[expandKey] = size
	}
	return &api.VolumeAssignment{
		Id: v.GetId(), VolumeId: v.GetVolumeInfo().GetVolumeId(), Driver: &api.Driver{Name: Driver(v)},
		VolumeContext: v.GetVolumeInfo().GetVolumeContext(), PublishContext: context, AccessMode: v.GetSpec().GetAccessMode(),
	}, release
}

// SameAttachment reports whether a volume has stayed attached to a node between two assignments.
func SameAttachment(a, b *api.VolumeAssignment) bool {
	return a != nil && b != nil && a.GetPublishContext()[attachmentKey] == b.GetPublishContext()[attachmentKey]
}

// ExpandTo returns the size in bytes to which a node must expand a volume's file system, or zero.
func ExpandTo(a *api.VolumeAssignment) int64 {
	size, _ := strconv.ParseInt(a.GetPublishContext()[expandKey], 10, 64) // zero if it is absent
	return size
}

// Released returns a volume after a node has reported that it unmounted it, or nil if the report changes nothing.
func Released(v *api.Volume, nodeID string) *api.Volume {
	if StatusOn(v, nodeID).GetState() != api.VolumePublishStatus_PENDING_NODE_UNPUBLISH {
		return nil
	}
	v = model.Clone(v)
	StatusOn(v, nodeID).State = api.VolumePublishStatus_PENDING_UNPUBLISH
	return v
}

// Uses reports whether a task may have a volume mounted, now or later. node is the task's node, or nil if that has been
// removed.
func Uses(t *api.Task, node *api.Node) bool {
	givenUp := t.GetDesiredState() > api.TaskState_COMPLETE
	return model.HoldsResources(t) && node != nil && (!nodespec.LeasesExpired(node) || !volumespec.FencedTask(t) && !givenUp)
}

// Has reports whether the scheduler gave a task the volume with an ID.
func Has(t *api.Task, id string) bool {
	return slices.ContainsFunc(t.GetVolumes(), func(a *api.VolumeAttachment) bool { return a.GetId() == id })
}

func note(v *api.Volume, key string) string {
	if values := notes(v, key); len(values) > 0 {
		return values[0]
	}
	return ""
}

func notes(v *api.Volume, key string) []string {
	var values []string
	for _, e := range v.GetSpec().GetAnnotations().GetIndices() {
		if e.GetKey() == key {
			values = append(values, e.GetVal())
		}
	}
	return values
}

// setNote modifies v. An empty value removes the entry.
func setNote(v *api.Volume, key, value string) {
	if note(v, key) == value {
		return
	}
	a := v.GetSpec().GetAnnotations()
	a.Indices = slices.DeleteFunc(a.GetIndices(), func(e *api.IndexEntry) bool { return e.GetKey() == key })
	if value != "" {
		a.Indices = append(a.Indices, &api.IndexEntry{Key: key, Val: value})
	}
}
