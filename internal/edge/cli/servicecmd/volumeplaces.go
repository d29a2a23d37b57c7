package servicecmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// This file prints the inventory of backups.

// printCoverage lists what a new target with --all covers. The target exists, so a failure is only a warning.
func printCoverage(ctx context.Context, a *cmdutil.App) {
	list, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListPlaces, true))
	if err != nil {
		a.Infof("warning: the data was not listed, so run `skep volume ls`: %v", err)
		return
	}
	var rows [][]string
	sizes := map[[2]string]uint64{} // by node and name, because services share places
	for _, p := range list.GetPlaces() {
		if p.GetCoverage() == skepv1.Place_COVERED {
			sizes[[2]string{p.GetNodeId(), p.GetName()}] = p.GetBytes()
		}
		size := "-"
		if p.Bytes != nil {
			size = cmdutil.ByteSize(int64(p.GetBytes()))
		}
		rows = append(rows, []string{p.GetService(), cmp.Or(p.GetName(), p.GetPath()+" (anonymous)"), size, coverage(p)})
	}
	if len(rows) > 0 {
		_ = a.Table([]string{"SERVICE", "DATA", "SIZE", "BACKUP"}, rows) // the messages below use the same terminal
	}
	a.NoteUncovered(list.GetPlaces())
	for _, warning := range list.GetWarnings() {
		a.Infof("warning: some sizes are missing: %s", warning)
	}
	var total uint64
	for _, size := range sizes {
		total += size
	}
	a.Infof("That covers %s. The next backups begin at 03:00 UTC, or with `skep backup now`.", cmdutil.ByteSize(int64(total)))
	a.Infof("To leave something out, list its path in the label %s before then.", backups.ExcludeLabel)
}

func coverage(p *skepv1.Place) string {
	return strings.ReplaceAll(strings.ToLower(p.GetCoverage().String()), "_", " ")
}

// directoryRows returns the rows of `skep volume ls` for the directories of nodes.
func directoryRows(o *skepv1.VolumeOverview) (rows [][]string) {
	for i, p := range o.GetPlaces() {
		isSame := func(other *skepv1.Place) bool {
			return other.GetName() == p.GetName() && other.GetNodeId() == p.GetNodeId()
		}
		if p.GetKind() != skepv1.Place_DIRECTORY || slices.ContainsFunc(o.GetPlaces()[:i], isSame) {
			continue
		}
		var users []string
		for _, other := range o.GetPlaces() {
			if isSame(other) {
				users = append(users, other.GetService())
			}
		}
		backup, test := backupCells(p, backups.StatusOf(p, statusLookup(o)))
		rows = append(rows, []string{
			p.GetName(), cmdutil.OrDash(p.GetHostname()), "directory", "-", phrase.Few(slices.Compact(users)), backup, test,
		})
	}
	return rows
}

// backupCells returns the last backup and restore test of a place. Both arguments may be nil.
func backupCells(p *skepv1.Place, status *skepv1.BackupStatus) (backup, test string) {
	switch {
	case p != nil && p.GetCoverage() != skepv1.Place_COVERED:
		return coverage(p), "-"
	case status == nil:
		return "-", "-"
	default:
		return lastResult(status.GetGood(), status.GetLast()), lastResult(status.GetGoodTest(), status.GetLastTest())
	}
}

// statusLookup returns a function that finds the status of a series.
func statusLookup(o *skepv1.VolumeOverview) func(backups.Series) *skepv1.BackupStatus {
	return func(series backups.Series) *skepv1.BackupStatus {
		i := slices.IndexFunc(o.GetBackups(), func(b *skepv1.BackupStatus) bool { return backups.SeriesOf(b) == series })
		if i < 0 {
			return nil
		}
		return o.GetBackups()[i]
	}
}
