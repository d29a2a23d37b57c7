package statebackup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Warnings describes the volumes and labels that services lose with the nodes that Adapt removed from a state, and
// the users and secrets that the restore brings back. before lists the nodes that the state had before Adapt.
func Warnings(before []*api.Node, state *api.Snapshot) []string {
	s := store.Decode(state.GetStore(), 0)
	var list []string
	for _, record := range volumes.List(s, "") {
		c := record.GetCurrent()
		switch {
		case c == nil || s.Node(c.GetNodeId()) != nil || !volumes.Needed(s, record):
		case record.GetProtected():
			list = append(list,
				fmt.Sprintf("%s waits until host %s, which has its data, is in the swarm again. If that is lost, restore a backup "+
					"with `skep volume restore %[1]s`", volumes.SlotName(record), c.GetHostname()))
		default:
			list = append(list,
				fmt.Sprintf("%s starts with an empty volume unless host %s, which has its data, is in the swarm again within a minute",
					volumes.SlotName(record), c.GetHostname()))
		}
	}
	if managers := volumes.Settings(s).GetFormerManagers(); len(managers) > 1 && len(volumes.List(s, "")) > 0 {
		list = append(list, fmt.Sprintf("tasks with protected volumes start when the former managers (%s) have joined again, "+
			"because those may have newer data. If one is lost, choose each task's node with `skep volume assign`", strings.Join(managers, ", ")))
	}
	if backups.Inputs(s) != "" && len(volumes.List(s, "")) > 0 {
		list = append(list, "volumes and their backups may be newer than this state. If a secret or a variable has changed since, "+
			"set the value that the data expects with `skep secret rotate` or `skep env set`")
	}
	for _, n := range before {
		labels := n.GetSpec().GetAnnotations().GetLabels()
		if s.Node(n.GetId()) != nil || len(labels) == 0 {
			continue
		}
		var pairs []string
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			pairs = append(pairs, key+"="+labels[key])
		}
		list = append(list, fmt.Sprintf("node %s had labels that constraints may need; add them again with skep nodes set --label-add: %s",
			model.NodeName(n), strings.Join(pairs, ", ")))
	}
	var names []string
	for _, u := range users.Users(s) {
		names = append(names, u.GetName())
	}
	if len(names) > 0 {
		list = append(list,
			fmt.Sprintf("users have the access that they had at the time of the backup: %s. Files that were revoked since then work again. "+
				"Repeat any later `skep user rm` or `set`, then run `skep user ca --rotate` and `skep user renew NAME` for each user",
				strings.Join(names, ", ")))
	}
	return list
}
