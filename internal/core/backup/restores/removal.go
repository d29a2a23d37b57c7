package restores

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// AfterRemoval describes what becomes of the data of some services when they are removed: the volumes and backups that
// stay, and the standby copies that do not. copies and statuses are from before the removal, and may have those of other
// services too. A standby copy must follow the copy that it was made from.
func AfterRemoval(services []string, copies []*skepv1.ListedCopy, statuses []*skepv1.BackupStatus) (lines []string) {
	isRemoved := func(service string) bool {
		return slices.ContainsFunc(services, func(name string) bool { return strings.EqualFold(name, service) })
	}
	isRemovedWriter := func(u *skepv1.CopyConsumer) bool { return !u.GetReadOnly() && isRemoved(u.GetService()) }
	isOtherWriter := func(u *skepv1.CopyConsumer) bool {
		return !u.GetReadOnly() && !u.GetFormer() && !isRemoved(u.GetService())
	}
	isOfRemoved := func(volume string) bool {
		return slices.ContainsFunc(copies, func(c *skepv1.ListedCopy) bool {
			return c.GetVolume() == volume && slices.ContainsFunc(c.GetConsumers(), isRemovedWriter)
		})
	}
	var source *skepv1.ListedCopy
	for _, c := range copies {
		isStandby := c.GetRole() == skepv1.ListedCopy_STANDBY
		if !isStandby {
			source = c
		}
		isUnused := c.GetKeptId() != "" || !isStandby && len(c.GetConsumers()) == 0
		switch {
		case c.GetLost(), c.GetNodeRemoved():
		case isUnused && isOfRemoved(c.GetVolume()):
			lines = append(lines, fmt.Sprintf("an unused copy of volume %s stays on node %s", c.GetVolume(), c.GetHostname()))
		case isUnused, !slices.ContainsFunc(source.GetConsumers(), isRemovedWriter):
		case isStandby && slices.ContainsFunc(source.GetConsumers(), isOtherWriter):
		case isStandby:
			lines = append(lines, fmt.Sprintf("the standby copy of volume %s on node %s is deleted, unless node %s is down or has lost the data",
				c.GetVolume(), c.GetHostname(), source.GetHostname()))
		case c.GetVolume() == "":
			lines = append(lines, "the files in bind mounts stay on node "+c.GetHostname())
		default:
			lines = append(lines, fmt.Sprintf("volume %s stays on node %s", c.GetVolume(), c.GetHostname()))
		}
	}
	for _, status := range statuses {
		if isRemoved(status.GetSlot().GetService()) && status.GetGood() != nil {
			lines = append(lines, fmt.Sprintf("the backups of %s stay on target %s", volumes.SlotName(status.GetSlot()), status.GetTarget()))
		}
	}
	return slices.Compact(lines)
}
