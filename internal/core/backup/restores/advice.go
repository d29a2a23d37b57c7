package restores

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// advice words the doubts about the backups of a slot. Its commands keep the options of the user's request.
type advice struct {
	slot *skepv1.Slot
	req  *skepv1.RestoreVolumeRequest
}

func (a advice) unrecovered(b, lost *skepv1.VolumeBackup) string {
	return fmt.Sprintf("backup %.8s of %s may lack the data of another swarm, which backed it up until %s, "+
		"because no earlier restore is known here: select that swarm's last backup with `%s`",
		b.GetSnapshot(), volumes.SlotName(a.slot), lost.GetTime().AsTime().Format(time.RFC3339), a.selecting(lost))
}

func (a advice) superseded(b *skepv1.VolumeBackup) string {
	text := fmt.Sprintf("backup %.8s of %s has older data, because its volumes were later backed up",
		b.GetSnapshot(), volumes.SlotName(a.slot))
	if b.GetSuccessor() == "" {
		return text + " by a service outside your scope: ask an admin for those backups"
	}
	return fmt.Sprintf("%s as %s: use `%s`", text, b.GetSuccessor(), a.command(b, b.GetSuccessor()))
}

// selecting returns the command that selects a backup by its ID.
func (a advice) selecting(b *skepv1.VolumeBackup) string {
	name := volumes.SlotName(a.slot)
	if a.req.GetAs() != "" || backups.IsDirectory(a.req.GetBackup().GetName()) { // the name chooses one of several places
		name = a.req.GetBackup().GetName()
	}
	return fmt.Sprintf("%s --backup %.8s", a.command(b, name), b.GetSnapshot())
}

// command returns the command that gets the newest backup of a name, if that is of the same kind as b.
func (a advice) command(b *skepv1.VolumeBackup, name string) string {
	from := option("--from", a.req.GetBackup().GetTarget())
	if backups.IsDump(b) {
		return "skep volume dump " + name + from
	}
	command := "skep volume restore " + name + from + option("--node", a.req.GetNode()) + option("--path", a.req.GetPath())
	if a.req.GetReplace() {
		command += " --replace"
	}
	return command + option("--as", a.req.GetAs())
}

func option(flag, value string) string {
	if value == "" {
		return ""
	}
	return " " + flag + " " + value
}
