package clustervol

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Action is something that the leader asks of a driver's controller. Its value completes "cannot …".
type Action string

// The actions. Each is idempotent.
const (
	Create Action = "create"
	Adopt  Action = "adopt"
	Attach Action = "attach"
	Detach Action = "detach"
	Grow   Action = "grow"
	Delete Action = "delete"
)

// Call is one call to a controller.
type Call struct {
	Action Action
	// NodeID is the node of Attach and Detach, and DriverNodeID the driver's ID of it.
	NodeID, DriverNodeID string
	// Size is the required size in bytes of Create and Grow.
	Size int64
}

// Calls returns the calls that a volume's record asks for, the most urgent first. They may be made in any order, but
// only one at a time.
func Calls(v *api.Volume) []Call {
	size := v.GetSpec().GetCapacityRange().GetRequiredBytes()
	switch {
	case v == nil:
		return nil
	case v.GetVolumeInfo() == nil && Adopted(v) != "":
		return []Call{{Action: Adopt}}
	case v.GetVolumeInfo() == nil:
		// Also for a volume that is being removed: only this call reveals the storage of an earlier one that timed out.
		return []Call{{Action: Create, Size: size}}
	}
	var calls []Call
	for _, st := range v.GetPublishStatus() {
		call := Call{Action: Attach, NodeID: st.GetNodeId(), DriverNodeID: st.GetPublishContext()[driverNodeKey]}
		switch st.GetState() {
		case api.VolumePublishStatus_PENDING_UNPUBLISH:
			call.Action = Detach
			calls = slices.Insert(calls, 0, call)
		case api.VolumePublishStatus_PENDING_PUBLISH:
			calls = append(calls, call)
		case api.VolumePublishStatus_PUBLISHED, api.VolumePublishStatus_PENDING_NODE_UNPUBLISH:
		}
	}
	switch {
	case v.GetPendingDelete() && len(v.GetPublishStatus()) == 0:
		calls = append(calls, Call{Action: Delete})
	case !v.GetPendingDelete() && tooSmall(v):
		calls = append(calls, Call{Action: Grow, Size: size})
	}
	return calls
}

// Recorded reports whether the intent of a call has been stored, so that it may be made.
func Recorded(v *api.Volume, c Call) bool { return c.Action != Create || note(v, requestedKey) != "" }

// Result is the outcome of a Call.
type Result struct {
	// Failure describes the error of a call that failed. Refused is set if the call certainly had no effect.
	Failure string
	Refused bool
	// Info is the result of Create and Adopt.
	Info *api.VolumeInfo
	// PublishContext is the result of Attach.
	PublishContext map[string]string
	// Capacity is the size in bytes after Grow. Expand is set if nodes must then expand the file system.
	Capacity int64
	Expand   bool
}

// Record returns the change that stores the result of a call, given the volume's current record. It returns no change
// if the record no longer asks for the call: the calls that it asks for then include any that undoes this one.
func Record(old *api.Volume, c Call, r Result) []model.Change {
	if !slices.ContainsFunc(Calls(old), func(wanted Call) bool { return wanted.Action == c.Action && wanted.NodeID == c.NodeID }) {
		return nil
	}
	v := model.Clone(old)
	st := StatusOn(v, c.NodeID)
	if failing(old) {
		setNote(v, failingKey, FailingSince(old).Format(time.RFC3339))
	}
	switch {
	case c.Action == Delete && r.Failure == "", c.Action == Create && r.Refused && v.GetPendingDelete():
		return []model.Change{{Kind: model.Remove, Object: old}}
	case st != nil && r.Failure != "":
		if st.GetMessage() == r.Failure {
			return nil
		}
		st.Message = r.Failure
	case r.Failure != "":
		if Failure(v) == r.Failure {
			return nil
		}
		setNote(v, errorKey, r.Failure)
	case c.Action == Attach:
		st.State, st.Message = api.VolumePublishStatus_PUBLISHED, ""
		if st.GetPublishContext() == nil {
			st.PublishContext = map[string]string{}
		}
		maps.Copy(st.PublishContext, DriverContext(r.PublishContext))
	case c.Action == Detach:
		v.PublishStatus = slices.DeleteFunc(v.GetPublishStatus(), func(other *api.VolumePublishStatus) bool { return other == st })
	default:
		provide(v, c, r)
	}
	return []model.Change{{Kind: model.Update, Object: v}}
}

// provide records in v that its storage was created, adopted or grown.
func provide(v *api.Volume, c Call, r Result) {
	setNote(v, errorKey, "")
	if c.Action != Grow {
		v.VolumeInfo = r.Info
	}
	v.VolumeInfo.CapacityBytes = max(v.GetVolumeInfo().GetCapacityBytes(), r.Capacity, c.Size) // a driver may report none
	if r.Expand {
		setNote(v, expandKey, strconv.FormatInt(c.Size, 10))
	}
}
