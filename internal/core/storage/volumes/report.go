package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxReported bounds the volumes of one node that the swarm records without having used them.
const maxReported = 10_000

// Report returns the changes that follow from a node's report of its local volumes. It never binds a consumer to other
// data. If repeat is true, repeating the report later may change more.
func Report(s *store.Snapshot, node *api.Node, req *skepv1.ReportVolumesRequest) (_ Update, repeat bool) {
	p := &report{recordSet: open(s), node: node, have: map[string]*skepv1.LocalVolume{}, complete: req.GetComplete()}
	p.networkDirs = slices.DeleteFunc(slices.Clone(req.GetVolumes()), func(v *skepv1.LocalVolume) bool { return !IsDirectory(v.GetName()) })
	for _, v := range req.GetVolumes() {
		if v.GetId() != "" && len(v.GetId()) <= maxIDLength && CheckName(v.GetName()) == nil {
			p.have[v.GetName()] = v
		}
	}
	all := p.all()
	repeat, unknown := p.followHost(all), maps.Clone(p.have)
	for _, r := range all {
		if c := copyOn(r, node.GetId()); c != nil {
			delete(unknown, c.GetName())
			p.compare(r, c)
		}
	}
	for i, name := range slices.Sorted(maps.Keys(unknown)) {
		r := p.get(name)
		hasRoom := i < maxReported && len(r.GetCopies()) < len(r.GetUsers())+maxUnused
		isFinal := p.complete && !repeat
		if isFinal && hasRoom && !unknown[name].GetEmpty() {
			p.appeared(r, node, name).Id = unknown[name].GetId()
		}
	}
	return Update{p.recordSet}, repeat || Unrecorded(s, node.GetId())
}

// Awaited reports whether a restored state still waits for a node's report.
func Awaited(s *store.Snapshot, nodeID string) bool {
	awaited := Settings(s)
	return slices.Contains(awaited.GetUnreported(), nodeID) || slices.Contains(awaited.GetFormerManagers(), model.NodeName(s.Node(nodeID)))
}

// MarkReported notes that a node's report has been stored.
func MarkReported(tx *store.Tx, random io.Reader, nodeID string) error {
	if !Awaited(tx.Snapshot(), nodeID) {
		return nil
	}
	host := model.NodeName(tx.Snapshot().Node(nodeID))
	return editSettings(tx, random, func(s *skepv1.VolumeSettings) {
		s.Unreported = slices.DeleteFunc(s.Unreported, func(id string) bool { return id == nodeID })
		s.FormerManagers = slices.DeleteFunc(s.FormerManagers, func(name string) bool { return name == host })
	})
}

// report is one call of Report.
type report struct {
	*recordSet

	node *api.Node
	have map[string]*skepv1.LocalVolume
	// complete is set if the node reports whether its volumes are empty, and again after each change.
	complete bool
	// networkDirs are the directories of its running tasks that are on network file systems.
	networkDirs []*skepv1.LocalVolume
}

// followHost gives the node the copies that its host had under another node ID. It reports whether that node is not down
// yet.
func (p *report) followHost(all []*record) (early bool) {
	proven := map[string]bool{}
	for _, r := range all {
		for _, c := range r.GetCopies() {
			proven[c.GetNodeId()] = proven[c.GetNodeId()] || c.GetId() != "" && p.sameHost(r, c)
		}
	}
	for _, r := range all {
		for _, c := range slices.Clone(r.GetCopies()) {
			isHosts := p.sameHost(r, c) || c.GetId() == "" && proven[c.GetNodeId()]
			switch {
			case c.GetNodeId() == p.node.GetId(), !isHosts:
			case down(p.s.Node(c.GetNodeId())):
				p.rename(r, c)
			default:
				early = true
			}
		}
	}
	return early
}

// sameHost reports whether the node is the host that holds a copy. While the copy's node exists, matching IDs alone prove
// nothing, because a cloned disk has the same IDs and older data.
func (p *report) sameHost(r *record, c *nodeCopy) bool {
	former, sameName, id := p.s.Node(c.GetNodeId()), c.GetHostname() == model.NodeName(p.node), p.have[c.GetName()].GetId()
	switch {
	case former != nil && !sameName && former.GetStatus().GetAddr() != p.node.GetStatus().GetAddr():
		return false
	case c.GetId() != "":
		return c.GetId() == id
	default:
		hasNoFiles := isPin(r.GetName()) || c.GetExternal()
		return sameName && (id != "" || hasNoFiles)
	}
}

// rename gives a copy the ID of the node, in place of another entry for the same volume.
func (p *report) rename(r *record, c *nodeCopy) {
	id, isHome, wasRemoved := p.node.GetId(), c == homeOf(r), p.s.Node(c.GetNodeId()) == nil
	if twin := copyOn(r, id); twin != nil {
		c.Found, isHome = c.GetFound() && twin.GetFound(), isHome || twin == homeOf(r)
		r.Copies = slices.DeleteFunc(r.Copies, func(o *nodeCopy) bool { return o == twin })
	}
	for _, u := range r.GetUsers() {
		if u.GetNodeId() == c.GetNodeId() {
			u.NodeId = id
		}
		if left := leftOn(u, c.GetNodeId()); left != nil {
			left.NodeId = id
		}
		u.Left = slices.DeleteFunc(u.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == u.GetNodeId() && !f.GetLost() })
	}
	c.NodeId = id
	if wasRemoved && !referenced(r, c) {
		c.Rejoined = true
	}
	if isHome {
		setHome(r, c)
	}
}

// compare updates a copy on the node.
func (p *report) compare(r *record, c *nodeCopy) {
	have := p.have[c.GetName()]
	c.Hostname, c.Id = model.NodeName(p.node), cmp.Or(c.GetId(), have.GetId())
	same := have != nil && have.GetId() == c.GetId()
	if have == nil && !c.GetExternal() {
		p.dropObsolete(r, c)
	}
	consumers := consumersOn(r, c.GetNodeId())
	if isPin(r.GetName()) {
		c.External = c.GetExternal() || slices.ContainsFunc(consumers, p.runsOnNetwork)
	}
	if !p.complete || isPin(r.GetName()) {
		return
	}
	switch {
	case len(consumers) == 0 && !same && hasLostData(r, c):
	case len(consumers) == 0 && have == nil:
		removeCopy(r, c)
	case !written(r, c) && have != nil:
		if !same || c.GetEmpty() != have.GetEmpty() {
			c.MeasuredAt, c.Bytes, c.WrittenAt = nil, 0, nil
		}
		c.Id, c.Empty, c.Found, c.Lost = have.GetId(), have.GetEmpty(), c.GetFound() || !same, false
	case !written(r, c) && c.GetId() != "": // only readers had it, and it is gone
		c.Empty = true
	case same: // its disk may have been put back
		c.Lost = false
	case have == nil && c.GetId() != "" && slices.ContainsFunc(consumers, p.waitsForLostCopy):
		c.Lost = true // no claim will say so, because no container can be created without the directory
	}
	for _, u := range consumers {
		switch {
		case c.GetId() == "": // a volume that a running task mounts, and that the node does not report, is not on its disk
			c.External = c.GetExternal() || slices.ContainsFunc(Tasks(p.s, u), func(t *api.Task) bool {
				return runs(p.s, t) && t.GetNodeId() == c.GetNodeId() && mounts(t, mount{name: r.GetName()})
			})
		case u.GetUnconfirmed() && !written(r, c): // whatever is there now counts as found
			u.Unconfirmed = false
		case u.GetUnconfirmed():
			c.Lost, u.Unconfirmed = !same, !same || !have.GetInUse() || runningOn(p.s, u).GetId() != c.GetNodeId()
		}
	}
}

// runsOnNetwork reports whether a task that has made no claim, as before an upgrade, has its directories on network file
// systems.
func (p *report) runsOnNetwork(u *consumer) bool {
	return len(p.networkDirs) > 0 && slices.ContainsFunc(Tasks(p.s, u), func(t *api.Task) bool {
		return runs(p.s, t) && t.GetNodeId() == p.node.GetId() && isOnNetwork(t, p.networkDirs)
	})
}

// waitsForLostCopy reports whether a consumer would not start, or not start again, without its copy.
func (p *report) waitsForLostCopy(u *consumer) bool {
	isGuardedWriter := u.GetGuarded() && !u.GetReadOnly() && !u.GetUnmounted()
	return u.GetProtected() && (p.misses(u) || isGuardedWriter)
}

// dropObsolete removes the consumers of a copy that is gone if they protect no data: they no longer mount it, or their
// service was removed and had no label that protects its data.
func (p *report) dropObsolete(r *record, c *nodeCopy) {
	for _, u := range consumersOn(r, c.GetNodeId()) {
		keepsPin := isPin(r.GetName()) && u.GetProtected() // the node reports no directories
		removed := Service(p.s, u) == nil && !u.GetStay() && !u.GetGuarded() && !keepsPin
		unmounted := u.GetUnmounted() && !isPin(r.GetName())
		awaitsDecision := u.GetHold() != nil || len(u.GetLeft()) > 0 || u.GetUnconfirmed()
		if (removed || unmounted) && !awaitsDecision {
			removeConsumer(r, u)
		}
	}
}

// Unmeasured returns, by node ID, the volumes of a task whose sizes would help a user to choose a copy.
func Unmeasured(s *store.Snapshot, t *api.Task) map[string][]string {
	rs, names := open(s), map[string][]string{}
	for _, name := range Shared(t) {
		for _, c := range rs.get(name).GetCopies() {
			if len(rs.get(name).GetCopies()) > 1 && hasData(c) && c.GetMeasuredAt() == nil {
				names[c.GetNodeId()] = append(names[c.GetNodeId()], name)
			}
		}
	}
	return names
}

// Measure records the sizes of some volumes of a node.
func Measure(tx *store.Tx, random io.Reader, nodeID string, names []string, measured []*skepv1.NodeVolume) error {
	rs := open(tx.Snapshot())
	for _, name := range names {
		if c := copyOn(rs.get(name), nodeID); c != nil {
			v := first(measured, func(v *skepv1.NodeVolume) bool { return v.GetName() == name })
			c.MeasuredAt, c.Bytes, c.WrittenAt = timestamppb.New(tx.Now()), v.GetBytes(), v.GetWrittenAt()
		}
	}
	return rs.save(tx, random)
}

// hasLostData reports whether a consumer has left data in a copy, and that data is gone.
func hasLostData(r *record, c *nodeCopy) bool {
	return slices.ContainsFunc(r.GetUsers(), func(u *consumer) bool { return leftOn(u, c.GetNodeId()).GetLost() })
}
