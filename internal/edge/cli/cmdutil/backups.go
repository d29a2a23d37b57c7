package cmdutil

import (
	"fmt"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
)

// NoteUncovered prints a line for each place that backups leave out, in whole or in part, although no user has excluded
// it. Those that only lack a target share one.
func (a *App) NoteUncovered(places []*skepv1.Place) {
	var lines []string
	for _, p := range places {
		switch {
		case backups.LacksTarget(p):
			lines = append(lines, "Data that is not covered has no backup: `skep volume target add --all` backs it up.")
		case p.GetCoverage() == skepv1.Place_NOT_COVERED:
			lines = append(lines, "note: "+backups.Describe(p))
		case len(p.GetMounts()) > 0:
			lines = append(lines, "note: the backups of "+p.GetName()+" leave out the other file systems at "+strings.Join(p.GetMounts(), ", "))
		}
	}
	for i, line := range lines {
		if !slices.Contains(lines[:i], line) {
			a.Infof("%s", line)
		}
	}
}

// ReadRecoveryKey reads the key of a backup target from a file; - is standard input.
func (a *App) ReadRecoveryKey(path string) (string, error) {
	text, err := a.ReadKey(path)
	if err != nil {
		return "", err
	}
	list, _ := age.ParseIdentities(strings.NewReader(strings.ToUpper(text))) // its error may quote the key
	if len(list) == 1 {
		if identity, ok := list[0].(*age.X25519Identity); ok {
			return identity.String(), nil
		}
	}
	return "", fmt.Errorf("%s %s", path, backups.KeyFault(text))
}
