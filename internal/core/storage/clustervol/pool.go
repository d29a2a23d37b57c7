package clustervol

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// Pool holds the volumes and the tasks that have them, for the scheduler. Create it with NewPool. It is not safe for
// concurrent use.
type Pool struct {
	node    func(id string) *api.Node
	volumes map[string]*api.Volume
	// byVolume and byNode hold the tasks that have volumes and hold resources.
	byVolume, byNode map[string]map[string]*api.Task
}

// NewPool returns an empty Pool. node returns the node with an ID, or nil.
func NewPool(node func(id string) *api.Node) *Pool {
	return &Pool{
		node: node, volumes: map[string]*api.Volume{},
		byVolume: map[string]map[string]*api.Task{}, byNode: map[string]map[string]*api.Task{},
	}
}

// SetVolume adds or replaces a volume. A nil volume removes the one with the ID.
func (p *Pool) SetVolume(id string, v *api.Volume) {
	p.volumes[id] = v
	if v == nil {
		delete(p.volumes, id)
	}
}

// AddTask adds or replaces a task that holds resources.
func (p *Pool) AddTask(t *api.Task) {
	add := func(index map[string]map[string]*api.Task, key string) {
		if index[key] == nil {
			index[key] = map[string]*api.Task{}
		}
		index[key][t.GetId()] = t
	}
	for _, a := range t.GetVolumes() {
		add(p.byVolume, a.GetId())
		add(p.byNode, t.GetNodeId())
	}
}

// RemoveTask releases the volumes of a task.
func (p *Pool) RemoveTask(t *api.Task) {
	remove := func(index map[string]map[string]*api.Task, key string) {
		if delete(index[key], t.GetId()); len(index[key]) == 0 {
			delete(index, key)
		}
	}
	for _, a := range t.GetVolumes() {
		remove(p.byVolume, a.GetId())
		remove(p.byNode, t.GetNodeId())
	}
}

// Fit says why a node cannot take a task's volumes. A higher value is closer to success.
type Fit int

// The values of Fit.
const (
	NoDriver Fit = iota
	OutsideTopology
	OnAnotherNode
	TooManyVolumes
	Fits
)

// String describes a Fit for users. The nodes can follow it, as in "on 2 nodes".
func (f Fit) String() string {
	return [...]string{
		"CSI driver not running", "cluster volume's topology not satisfied", "cluster volume in use elsewhere, so not available",
		"CSI driver's limit of volumes reached", "cluster volumes available",
	}[f]
}

// Request is the demand of one task for volumes. It is valid until the Pool changes.
type Request struct {
	// Refusal explains why no node can have the task's volumes. It is empty if some node may.
	Refusal string

	pool   *Pool
	task   *api.Task
	mounts []*api.Mount
	// candidates holds the volumes that each mount may get, by name.
	candidates [][]*api.Volume
}

// Request returns the demand of a task, or nil if it mounts no cluster volume.
func (p *Pool) Request(t *api.Task) *Request {
	if !volumespec.HasClusterMount(t.GetSpec()) {
		return nil
	}
	r := &Request{pool: p, task: t}
	nth := map[string]int{}
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		if !volumespec.IsClusterMount(m) {
			continue
		}
		list, why := r.find(m, nth[m.GetSource()])
		nth[m.GetSource()]++
		r.mounts, r.candidates, r.Refusal = append(r.mounts, m), append(r.candidates, list), cmp.Or(r.Refusal, why)
	}
	return r
}

// find returns the volumes that the nth mount of a source may get, or why there are none.
func (r *Request) find(m *api.Mount, nth int) (list []*api.Volume, why string) {
	for _, v := range r.pool.volumes {
		if Matches(v, m.GetSource()) {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, byName)
	group, isGroup := strings.CutPrefix(m.GetSource(), volumespec.GroupPrefix)
	if isGroup {
		own := slices.DeleteFunc(slices.Clone(list), func(v *api.Volume) bool { return !slices.Contains(r.pool.slots(v), slotName(r.task)) })
		if nth >= len(own) {
			list = slices.DeleteFunc(list, func(v *api.Volume) bool {
				return slices.Contains(own, v) || len(r.pool.slots(v)) > 0 && sole(v, m) || r.unavailable(v, m) != ""
			})
			if len(list) == 0 {
				why = fmt.Sprintf("no volume of group %s is available: create one with `docker volume create --group %[1]s`", group)
			}
			return list, why
		}
		list = own[nth : nth+1] // the slot's data is there, so no other volume will do
	}
	if len(list) == 0 {
		return nil, fmt.Sprintf("cluster volume %s does not exist: create it with `docker volume create`", m.GetSource())
	}
	if why := r.unavailable(list[0], m); why != "" {
		return nil, "cluster volume " + model.NameOf(list[0]) + " " + why
	}
	return list, ""
}

// slotName identifies a slot across removals of its service.
func slotName(t *api.Task) string {
	if service := workload.OneOffOf(t.GetServiceAnnotations()); service != "" { // see ResolveGroups for other slots
		return strings.ToLower(service) + ".1"
	}
	place := strconv.FormatUint(t.GetSlot(), 10)
	if t.GetSlot() == 0 && t.GetJobIteration() == nil {
		place = t.GetNodeId()
	}
	return strings.ToLower(t.GetServiceAnnotations().GetName()) + "." + place
}

// ResolveGroups replaces the groups in mounts with the volumes that a slot of a service has got from them.
func ResolveGroups(mounts []*api.Mount, volumes []*api.Volume, service string, slot uint64) {
	name := strings.ToLower(service) + "." + strconv.FormatUint(slot, 10)
	own := slices.DeleteFunc(slices.Clone(volumes), func(v *api.Volume) bool { return !slices.Contains(notes(v, slotKey), name) })
	slices.SortFunc(own, byName)
	for _, m := range mounts {
		if i := slices.IndexFunc(own, func(v *api.Volume) bool { return Matches(v, m.GetSource()) }); i >= 0 && volumespec.IsGroupMount(m) {
			m.Source = model.NameOf(own[i])
			own = slices.Delete(own, i, i+1)
		}
	}
}

func byName(a, b *api.Volume) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) }

// slots returns the slots that got a volume from its group, including those that are not recorded yet.
func (p *Pool) slots(v *api.Volume) []string {
	list := notes(v, slotKey)
	for _, t := range p.byVolume[v.GetId()] {
		if keeps(t, v) {
			list = append(list, slotName(t))
		}
	}
	return list
}

// keeps reports whether a task's slot must get the same volume from its group in the future.
func keeps(t *api.Task, v *api.Volume) bool {
	return slices.ContainsFunc(mountsOf(t, v), func(m *api.Mount) bool {
		return strings.HasPrefix(m.GetSource(), volumespec.GroupPrefix) && (!m.GetReadonly() || sole(v, m))
	})
}

// mountsOf returns the mounts for which a task got a volume.
func mountsOf(t *api.Task, v *api.Volume) []*api.Mount {
	return slices.DeleteFunc(slices.Clone(t.GetSpec().GetContainer().GetMounts()), func(m *api.Mount) bool {
		return AttachmentFor(t, m).GetId() != v.GetId()
	})
}

// AttachmentFor returns the volume that a task got for one of its mounts, or nil.
func AttachmentFor(t *api.Task, m *api.Mount) *api.VolumeAttachment {
	for _, a := range t.GetVolumes() {
		if a.GetTarget() == m.GetTarget() {
			return a
		}
	}
	return nil
}

// sole reports whether a volume admits only one task with a mount like m.
func sole(v *api.Volume, m *api.Mount) bool {
	sharing := v.GetSpec().GetAccessMode().GetSharing()
	return sharing == api.VolumeAccessMode_NONE || sharing == api.VolumeAccessMode_ONE_WRITER && !m.GetReadonly()
}

// rival reports whether another task competes with the request's. The tasks of its own slot do not while it is held:
// the orchestrator starts it only after they have stopped.
func (r *Request) rival(t *api.Task) bool {
	held := r.task.GetDesiredState() == api.TaskState_READY
	return t.GetId() != r.task.GetId() && Uses(t, r.pool.node(t.GetNodeId())) &&
		(!held || t.GetServiceId() != r.task.GetServiceId() || slotName(t) != slotName(r.task))
}

// unavailable returns why a mount cannot have a volume on any node, or "".
func (r *Request) unavailable(v *api.Volume, m *api.Mount) string {
	switch availability := v.GetSpec().GetAvailability(); {
	case v.GetPendingDelete():
		return "is being removed"
	case v.GetVolumeInfo() == nil && Failure(v) != "":
		return "is not created yet: " + Failure(v)
	case v.GetVolumeInfo() == nil:
		return "is not created yet"
	case availability != api.VolumeSpec_ACTIVE:
		return fmt.Sprintf("has the availability %s: run `docker volume update --availability active %s`",
			strings.ToLower(availability.String()), model.NameOf(v))
	case v.GetSpec().GetAccessMode().GetSharing() == api.VolumeAccessMode_READ_ONLY && !m.GetReadonly():
		return "is read-only: add readonly to the mount"
	case !sole(v, m):
		return ""
	}
	users := r.pool.byVolume[v.GetId()]
	for _, id := range slices.Sorted(maps.Keys(users)) {
		if t := users[id]; r.rival(t) && slices.ContainsFunc(mountsOf(t, v), func(other *api.Mount) bool { return sole(v, other) }) {
			return "is in use by task " + id + ", and its sharing mode admits no other"
		}
	}
	return ""
}

// On returns the volumes that the task gets on a node, if they fit.
func (r *Request) On(n *api.Node) ([]*api.VolumeAttachment, Fit) {
	var chosen []*api.VolumeAttachment
	for i, m := range r.mounts {
		best := NoDriver
		for _, v := range r.candidates[i] {
			taken := func(a *api.VolumeAttachment) bool { return a.GetId() == v.GetId() }
			if strings.HasPrefix(m.GetSource(), volumespec.GroupPrefix) && slices.ContainsFunc(chosen, taken) {
				best = max(best, OnAnotherNode)
				continue
			}
			best = max(best, r.fit(v, n, chosen))
			if best == Fits {
				chosen = append(chosen, &api.VolumeAttachment{Id: v.GetId(), Source: m.GetSource(), Target: m.GetTarget()})
				break
			}
		}
		if best != Fits {
			return nil, best
		}
	}
	return chosen, Fits
}

// fit checks one volume on a node, in addition to those that the task has there so far.
func (r *Request) fit(v *api.Volume, n *api.Node, chosen []*api.VolumeAttachment) Fit {
	info := driverOn(n, Driver(v))
	switch {
	case info == nil:
		return NoDriver
	case !within(info, v.GetVolumeInfo().GetAccessibleTopology()):
		return OutsideTopology
	}
	if Exclusive(v.GetSpec().GetAccessMode()) {
		for _, t := range r.pool.byVolume[v.GetId()] {
			// The replacements of tasks that all have to leave their node must not wait for each other.
			at := r.pool.node(t.GetNodeId())
			leaves := at.GetSpec().GetAvailability() == api.NodeSpec_DRAIN || at != nil && !constraint.Satisfies(at, t.GetSpec())
			if t.GetNodeId() != n.GetId() && r.rival(t) && !leaves {
				return OnAnotherNode
			}
		}
	}
	if info.GetMaxVolumesPerNode() <= 0 {
		return Fits
	}
	all := slices.Clone(chosen)
	for _, t := range r.pool.byNode[n.GetId()] {
		if r.rival(t) {
			all = append(all, t.GetVolumes()...)
		}
	}
	ids := map[string]bool{v.GetId(): true}
	for _, a := range all {
		if SameDriver(Driver(r.pool.volumes[a.GetId()]), Driver(v)) {
			ids[a.GetId()] = true
		}
	}
	if int64(len(ids)) > info.GetMaxVolumesPerNode() {
		return TooManyVolumes
	}
	return Fits
}

// Fenced reports whether a task that has been given volumes must stop when its node's lease expires, so that the
// volumes can go to another node.
func (p *Pool) Fenced(t *api.Task) bool {
	return slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), func(m *api.Mount) bool {
		v := p.volumes[AttachmentFor(t, m).GetId()]
		return v != nil && (Exclusive(v.GetSpec().GetAccessMode()) || sole(v, m))
	})
}
