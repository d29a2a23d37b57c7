package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// volumeCopies is volumes.CopiesOf with the standby copies.
func (v *view) volumeCopies(match func(service string) bool) []*skepv1.ListedCopy {
	return standby.AddCopies(v.s, volumes.CopiesOf(v.s, match), match)
}

// volumeTable lists copies of volumes, with their sizes and restore tests if found is set.
func (v *view) volumeTable(copies []*skepv1.ListedCopy, found *result[*skepv1.ListNodeVolumesResponse]) table {
	t := table{
		Columns: []column{{"Volume", names}, {"Status", status}, {"Used by", names}, {"Node", names}, {Name: "Last backup"}},
		Empty:   nothing("No volumes", "No service has started with a local volume."),
	}
	if found != nil {
		t.Columns = append(t.Columns, column{Name: "Last restore test"}, column{"Size", numeric})
	}
	places := backups.Take(v.s).Places()
	for _, c := range copies {
		backup, test := cell{dim("Not configured")}, cell{none()}
		p, b := backups.PlaceOf(c, places), backups.OfCopy(c, v.slotWithBackups)
		if p.GetSlot() != nil {
			b = backups.StatusOf(p, v.backupStatus)
		}
		if p != nil && p.GetCoverage() != skepv1.Place_COVERED {
			backup = uncoveredCell(p)
		} else if b != nil {
			backup, test = lastResult(b.GetGood(), b.GetLast()), lastResult(b.GetGoodTest(), b.GetLastTest())
		} else if c.GetRole() == skepv1.ListedCopy_STANDBY {
			backup = cell{dim("Copied "), ago(c.GetCopiedAt().AsTime())}
		}
		cells := []cell{copyName(c, b), {v.copyBadge(c)}, v.copyConsumers(c), {v.nodeLink(c.GetNodeId(), c.GetHostname())}, backup}
		if found != nil {
			size := none()
			if i := slices.IndexFunc(found.Value.GetVolumes(), func(n *skepv1.NodeVolume) bool { return isCopy(c, n) }); i >= 0 {
				size = sizeSpan(found.Value.GetVolumes()[i].GetBytes())
			}
			if c.KeptBytes != nil {
				size = sizeSpan(int64(c.GetKeptBytes()))
			}
			cells = append(cells, test, cell{size})
		}
		t.add(cmp.Or(c.GetVolume(), strings.Join(volumes.ConsumerNames(c), " "))+" "+c.GetHostname()+c.GetKeptId(), cells...)
	}
	return t
}

// addDirectories adds the directories of nodes to a table of all volumes.
func (v *view) addDirectories(t *table) {
	for _, p := range backups.Take(v.s).Places() {
		if p.GetKind() != skepv1.Place_DIRECTORY {
			continue
		}
		backup, test, node := cell{none()}, cell{none()}, cell{none()}
		if b := backups.StatusOf(p, v.backupStatus); p.GetCoverage() != skepv1.Place_COVERED {
			backup = uncoveredCell(p)
		} else if b != nil {
			backup, test = lastResult(b.GetGood(), b.GetLast()), lastResult(b.GetGoodTest(), b.GetLastTest())
		}
		if p.GetNodeId() != "" {
			node = cell{v.nodeLink(p.GetNodeId(), p.GetHostname())}
		}
		cells := []cell{{text(p.GetName())}, {tag("directory")}, {v.serviceLink(p.GetService())}, node, backup, test, {none()}}
		t.add(p.GetName()+" "+p.GetService()+" "+p.GetPath(), cells[:len(t.Columns)]...)
	}
}

func (v *view) backupStatus(series backups.Series) *skepv1.BackupStatus { return series.Status(v.s) }

// uncoveredCell says why a place has no backups.
func uncoveredCell(p *skepv1.Place) cell {
	switch {
	case p.GetCoverage() == skepv1.Place_EXCLUDED:
		return cell{dim("Excluded")}
	case backups.LacksTarget(p):
		return cell{dim("Not configured")}
	default:
		return cell{dim("Not covered: " + p.GetReason())}
	}
}

func (v *view) slotWithBackups(slot volumes.Slot) (*skepv1.SlotVolumes, *skepv1.BackupStatus) {
	return volumes.Find(v.s, slot.GetService(), slot.GetSlot()), backups.Status(v.s, slot)
}

func isCopy(c *skepv1.ListedCopy, found *skepv1.NodeVolume) bool {
	return c.GetNodeId() == found.GetNodeId() && c.GetVolume() == found.GetName()
}

// copyName names a copy, with a link to the page of the slot that backs it up, or else of one that uses it. backup may
// be nil.
func copyName(c *skepv1.ListedCopy, backup *skepv1.BackupStatus) cell {
	name := text(cmp.Or(c.GetVolume(), "Bind mounts"))
	consumers := c.GetConsumers()
	writer := slices.IndexFunc(consumers, func(u *skepv1.CopyConsumer) bool { return !u.GetReadOnly() && !u.GetFormer() })
	switch {
	case backup != nil:
		name = link(name.Text, address("volume", "name", volumes.SlotName(backup.GetSlot())))
	case len(consumers) > 0:
		name = link(name.Text, address("volume", "name", volumes.SlotName(consumers[max(writer, 0)])))
	}
	switch {
	case c.GetRole() == skepv1.ListedCopy_SEPARATE:
		return cell{name, text(" "), tag("separate copy")}
	case c.GetRole() == skepv1.ListedCopy_UNUSED:
		return cell{name, text(" "), tag("unused copy")}
	case c.GetKeptId() != "":
		return cell{name, text(" "), tag("kept standby copy")}
	case c.GetRole() == skepv1.ListedCopy_STANDBY:
		return cell{name, text(" "), tag("standby copy")}
	case c.GetShared():
		return cell{name, text(" "), tag("shared")}
	default:
		return cell{name}
	}
}

// copyBadge shows whether tasks can use a copy, and do.
func (v *view) copyBadge(c *skepv1.ListedCopy) span {
	anyConsumer := func(match func(*skepv1.CopyConsumer) bool) bool { return slices.ContainsFunc(c.GetConsumers(), match) }
	severity := Down
	if !anyConsumer(func(u *skepv1.CopyConsumer) bool { return !u.GetFormer() }) {
		severity = Idle
	}
	switch {
	case c.GetLost():
		return badge(severity, "Deleted or replaced")
	case c.GetNodeRemoved():
		return badge(severity, "Node removed")
	case c.GetNodeDown():
		return badge(severity, "Node down")
	case c.GetRole() == skepv1.ListedCopy_STANDBY:
		return badge(Idle, "Standby")
	case anyConsumer(func(u *skepv1.CopyConsumer) bool {
		return volumes.Find(v.s, u.GetService(), u.GetSlot()).GetHeld() != ""
	}):
		return badge(Changing, "Held")
	case anyConsumer(func(u *skepv1.CopyConsumer) bool { return !u.GetFormer() && len(volumes.Wanted(v.s, u)) > 0 }):
		return badge(OK, "In use")
	default:
		return badge(Idle, "Not in use")
	}
}

// copyConsumers links to the services whose replicas use a copy, and names the former ones.
func (v *view) copyConsumers(c *skepv1.ListedCopy) cell {
	var current, former []span
	for _, u := range c.GetConsumers() {
		if u.GetFormer() {
			former = append(former, dim("("+volumes.SlotName(u)+")"))
			continue
		}
		service := v.serviceLink(u.GetService())
		service.Text = volumes.SlotName(u)
		current = append(current, service)
	}
	list := append(current, former...)
	if more := len(list) - maxLinks; more > 0 {
		list = append(list[:maxLinks], text(countMore(more)))
	}
	if len(list) == 0 {
		return cell{none()}
	}
	return joined(", ", list)
}
