package health

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// exposureNotes lists, for each manager that was removed by force, the credentials that it knew and that are still valid.
func exposureNotes(e *evaluation) (notes []*skepv1.Problem) {
	if e.State.Scoped() {
		return nil
	}
	for _, r := range exposure.Removed(e.State) {
		valid := exposure.StillValid(e.State, r)
		if len(valid) == 0 {
			continue
		}
		name := cmp.Or(r.GetHostname(), r.GetNodeId())
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.CredentialsExposed, Kind: OfSwarm, Subject: "removed manager " + name,
			Text: fmt.Sprintf("removed manager %s knew these credentials, which are still valid: %s. If its disk may be stolen, replace them "+
				"as %s describes. Otherwise run `skep nodes dismiss %s`", name, credentialList(valid), exposure.Steps, printable.Command(name)),
		})
	}
	return notes
}

// credentialList names credentials that are ordered by kind.
func credentialList(list []exposure.Credential) string {
	var kinds []exposure.Kind
	names := map[exposure.Kind][]string{}
	for _, c := range list {
		kinds = append(kinds, c.Kind)
		if c.Name != "" {
			names[c.Kind] = append(names[c.Kind], c.Name)
		}
	}
	var parts []string
	for _, kind := range slices.Compact(kinds) {
		part := string(kind)
		if sorted := slices.Sorted(slices.Values(names[kind])); len(sorted) > 0 {
			part += " (" + FewOf(slices.Compact(sorted)) + ")"
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}

// workerBackupNotes names the backups that demoted managers have kept together with their key.
func workerBackupNotes(e *evaluation) (notes []*skepv1.Problem) {
	for n, report := range e.reports() {
		if b := report.GetReadableBackups(); b != nil && !e.State.Scoped() && n.GetSpec().GetDesiredRole() == api.NodeRole_WORKER {
			notes = append(notes, &skepv1.Problem{
				Code: problemcode.BackupsOnWorker, Kind: OfNodes, Names: []string{model.NodeName(n)},
				Text: ReadableBackupsText(n.GetDescription().GetHostname(), b),
			})
		}
	}
	return notes
}

// ReadableBackupsText says what the backups on a worker expose, and how to remove them.
func ReadableBackupsText(node string, b *skepv1.ReadableBackups) string {
	key := path.Join(b.GetDirectory(), "backup.key")
	paths := []string{key}
	for _, file := range b.GetFiles() {
		paths = append(paths, path.Join(b.GetDirectory(), file))
	}
	opens := "opens"
	if b.GetLocked() {
		opens = "opens, with the unlock key,"
	}
	return fmt.Sprintf("worker %s keeps backups with the swarm's keys and secrets: %s %s %s. Unless you need them to undo an upgrade, "+
		"run `sudo rm -- %s` on that node", node, key, opens, strings.Join(b.GetFiles(), ", "), printable.Command(paths...))
}
