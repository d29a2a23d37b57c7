package ui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// nodeVolumes returns the volumes that the nodes have, with their sizes. Measuring them is slow, and so is rare.
func (v *view) nodeVolumes() result[*skepv1.ListNodeVolumesResponse] {
	var moved time.Time
	for _, t := range transfers.List(v.s) {
		if at := t.GetEndedAt().AsTime(); at.After(moved) {
			moved = at
		}
	}
	return remote[*skepv1.ListNodeVolumesResponse]{
		Key: fmt.Sprint("volumes since ", moved), Every: time.Minute, Wait: briefly,
		Fetch: func(ctx context.Context, c *caller) (*skepv1.ListNodeVolumesResponse, error) {
			return c.skep.ListNodeVolumes(ctx)
		},
	}.get(v)
}

func volumesPage(v *view) []section {
	copies, found := v.volumeCopies(nil), v.nodeVolumes()
	list, pager := paged(v, "page", copies)
	t := v.volumeTable(list, &found)
	t.Pager = pager
	if len(list) == 0 || list[len(list)-1] == copies[len(copies)-1] { // on the last page
		v.addDirectories(&t)
	}
	return []section{
		card("volumes-card", "Volumes of services", t.block("volumes")), v.transfersCard(nil), v.clusterVolumesCard(),
		v.otherVolumesCard(copies, found),
	}
}

// volumeName names the volumes of a slot.
func volumeName(r *skepv1.SlotVolumes) string {
	return cmp.Or(volumes.Names(r.GetCurrent()), volumes.SlotName(r))
}

// volumeBadge shows whether a slot can use its data.
func (v *view) volumeBadge(r *skepv1.SlotVolumes) span {
	switch c := r.GetCurrent(); {
	case c == nil && r.GetHeld() != "":
		return badge(Warning, "Waiting for a restore")
	case c == nil:
		return badge(Idle, "Released")
	case c.GetLost():
		return badge(Down, "Deleted or replaced")
	case v.s.Node(c.GetNodeId()) == nil:
		return badge(Down, "Node removed")
	case !v.volumeAvailable(r):
		return badge(Down, "Node down")
	case r.GetHeld() != "":
		return badge(Changing, "Held")
	case len(volumes.Wanted(v.s, r)) == 0:
		return badge(Idle, "Not in use")
	default:
		return badge(OK, "In use")
	}
}

// volumeAvailable reports whether a slot has its data, on a node that is not down.
func (v *view) volumeAvailable(r *skepv1.SlotVolumes) bool {
	n := v.s.Node(r.GetCurrent().GetNodeId())
	return n != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN && !r.GetCurrent().GetLost()
}

func holds(c *skepv1.VolumeCopy, found *skepv1.NodeVolume) bool {
	return c.GetNodeId() == found.GetNodeId() && volumes.Has(c, found.GetName())
}

// copySize returns the size of one copy of a slot's volumes.
func copySize(c *skepv1.VolumeCopy, found *skepv1.ListNodeVolumesResponse) span {
	size := int64(-1)
	for _, volume := range found.GetVolumes() {
		if holds(c, volume) && volume.GetBytes() >= 0 {
			size = max(size, 0) + volume.GetBytes()
		}
	}
	return sizeSpan(size)
}

func sizeSpan(bytes int64) span {
	if bytes < 0 {
		return none()
	}
	return text(sizeText(float64(bytes)))
}

// lastResult shows the last success of a backup or a restore test, and whether an attempt has failed since.
func lastResult(good, last *skepv1.BackupResult) cell {
	out := cell{dim("Never")}
	if good != nil {
		out = cell{ago(good.GetStartedAt().AsTime())}
	}
	if last.GetSkipped() {
		out = append(out, line(badge(Warning, "Command did not run")))
	} else if last.GetError() != "" {
		out = append(out, line(badge(Warning, "Last attempt failed")))
	}
	return out
}

// otherVolumesCard lists the volumes on nodes that are not among the recorded copies.
func (v *view) otherVolumesCard(copies []*skepv1.ListedCopy, found result[*skepv1.ListNodeVolumesResponse]) section {
	const id, title = "others-card", "Other volumes on nodes"
	if e, is := found.missing("the volumes on the nodes"); is {
		return card(id, title, table{Empty: e}.block("others"))
	}
	list, pager := paged(v, "others", slices.DeleteFunc(slices.Clone(found.Value.GetVolumes()), func(n *skepv1.NodeVolume) bool {
		return slices.ContainsFunc(copies, func(c *skepv1.ListedCopy) bool { return isCopy(c, n) })
	}))
	t := table{
		Columns: []column{{"Volume", names}, {"Node", names}, {Name: "Driver"}, {"Used by", names}, {"Size", numeric}},
		Empty:   nothing("No other volumes", ""), Pager: pager,
	}
	for _, n := range list {
		users := cmp.Or(strings.Join(slices.Concat(n.GetTasks(), n.GetContainers()), ", "), none().Text)
		t.add(n.GetName(), cell{text(n.GetName())}, cell{v.nodeLink(n.GetNodeId(), n.GetHostname())}, cell{text(n.GetDriver())},
			cell{text(users)},
			cell{sizeSpan(n.GetBytes())})
	}
	out := card(id, title, t.block("others"))
	if warnings := found.Value.GetWarnings(); len(warnings) > 0 {
		out.Blocks = append(out.Blocks, footnotes("volume-warnings", "Volumes and sizes are missing: ", warnings))
	}
	return out
}

// footnotes lists why a table is incomplete.
func footnotes(id, prefix string, reasons []string) block {
	var lines []cell
	for _, reason := range reasons[:min(len(reasons), maxLinks)] {
		lines = append(lines, prose(capitalized(prefix+reason)))
	}
	if more := len(reasons) - maxLinks; more > 0 {
		lines = append(lines, cell{text(countMore(more))})
	}
	return block{ID: id, Template: "footnotes", Data: lines}
}

func (v *view) clusterVolumesCard() section {
	t := table{Columns: []column{{"Volume", names}, {"Status", status}, {"Driver", names}, {"Attached to", names}, {"Size", numeric}}}
	for volume := range clustervol.All(v.s) {
		var nodes []span
		for _, p := range volume.GetPublishStatus() {
			nodes = append(nodes, v.nodeLink(p.GetNodeId(), p.GetNodeId()))
		}
		state := cell{badge(OK, "In use")}
		switch failure := clustervol.Failure(volume); {
		case failure != "":
			state = cell{badge(Warning, "Failing")}
		case volume.GetPendingDelete():
			state = cell{badge(Changing, "Deleting")}
		case volume.GetVolumeInfo() == nil:
			state = cell{badge(Changing, "Creating")}
		case len(nodes) == 0:
			state = cell{badge(Idle, "Not in use")}
		}
		name := model.NameOf(volume)
		t.add(name, cell{text(name), detail(text(clustervol.Failure(volume)))}, state, cell{text(clustervol.Driver(volume))}, joined(", ", nodes),
			cell{sizeSpan(cmp.Or(volume.GetVolumeInfo().GetCapacityBytes(), -1))})
	}
	if len(t.Rows) == 0 {
		return card("cluster-card", "")
	}
	slices.SortFunc(t.Rows, func(a, b row) int { return cmp.Compare(a.Key, b.Key) })
	t.Rows, t.Pager = paged(v, "cluster", t.Rows)
	return card("cluster-card", "Cluster volumes", t.block("cluster-volumes"))
}
