package nodecmd

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/backup/diagnosis"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
)

func recoverCommand(a *cmdutil.App) *cobra.Command {
	var keyFile string
	c := &cobra.Command{
		Use:   "recover [DIR]",
		Short: "Inspect a node's data root and suggest how to recover the node",
		Long: `Diagnose the data directory of a node, ` + daemonconfig.DefaultDataRoot + ` unless DIR is given. Use this when
a manager does not start or the swarm has lost its quorum.

The command shows the node and its swarm, whether it is locked, the extent of its log, and the
managers. It then lists your options, with the commands to run. It changes nothing and works without
a daemon.

To read the log of a locked manager, the command needs the unlock key: from a file, or from standard
input with --unlock-key -.`,
		Example: `  skep recover
  skep recover /mnt/old-disk/skep --unlock-key key.txt`,
		Args: cmdutil.Args(0, 1),
		RunE: func(_ *cobra.Command, given []string) error {
			dir := daemonconfig.DefaultDataRoot
			if len(given) > 0 {
				dir = given[0]
			}
			if len(given) > 0 && !isDir(dir) {
				return fmt.Errorf("%s is not a directory, and `skep recover` only inspects the data root of a node: "+
					"to restore a volume, see `skep volume restore --help`, and for the swarm's state, `skep backup restore --help`", dir)
			}
			key, err := a.ReadKey(keyFile)
			if err != nil {
				return err
			}
			e, err := a.Examine(dir, key)
			if err != nil {
				return err
			}
			advice := diagnosis.Advise(e, time.Now())
			if a.JSON {
				return a.PrintJSON(struct {
					diagnosis.Facts

					Advice []diagnosis.Advice `json:"advice"`
				}{e, advice})
			}
			return printRescue(a, &e, advice)
		},
	}
	c.Flags().StringVar(&keyFile, "unlock-key", "", "file with the unlock key of a locked manager; - is standard input")
	return c
}

func printRescue(a *cmdutil.App, f *diagnosis.Facts, advice []diagnosis.Advice) error {
	rows := [][]string{{"Directory", f.Dir}, {"Daemon", map[bool]string{true: "running", false: "not running"}[f.Running]}}
	if f.InSwarm {
		rows = append(rows, nodeRows(f)...)
	} else {
		rows = append(rows, []string{"Swarm", "none"})
	}
	if f.Log != nil {
		rows = append(rows, logRows(f.Log)...)
	}
	for _, d := range f.Damage {
		rows = append(rows, []string{"Damage", d})
	}
	if err := a.Table(rows[0], rows[1:]); err != nil {
		return err
	}
	a.Infof("\nWhat can be done:")
	for _, one := range advice {
		a.Infof("  - %s", one.Text)
		for _, c := range one.Commands {
			a.Infof("      %s", c)
		}
	}
	return nil
}

func nodeRows(f *diagnosis.Facts) [][]string {
	role, expiry, lock := "worker", "valid until ", "not locked: the key on disk is not encrypted"
	if f.Manager {
		role = "manager"
	}
	if time.Now().After(f.NotAfter) {
		expiry = "EXPIRED on "
	}
	switch {
	case f.Opened:
		lock = "locked; the given unlock key opens it"
	case f.Locked:
		lock = fmt.Sprintf("locked, with version %d of the unlock key", f.KEKVersion)
	}
	return [][]string{
		{"Swarm", f.ClusterID},
		{"Node", fmt.Sprintf("%s, %s at %s", f.NodeID, role, f.Addr)},
		{"Certificate", expiry + f.NotAfter.UTC().Format(time.RFC3339)},
		{"Lock", lock},
	}
}

func logRows(l *diagnosis.Log) [][]string {
	log := fmt.Sprintf("raft member %s, term %d, committed up to %d, last entry %d", l.RaftID, l.Term, l.Commit, l.Last)
	if l.Rotating {
		log += ", being encrypted with a new key"
	}
	snapshot := "none yet"
	if l.SnapshotIndex > 0 {
		snapshot = fmt.Sprintf("at %d, term %d, from %s", l.SnapshotIndex, l.SnapshotTerm, l.SnapshotTime.UTC().Format(time.RFC3339))
	}
	rows := [][]string{{"Log", log}, {"Snapshot", snapshot}}
	if l.Lost {
		rows = append(rows, []string{
			"Lost", fmt.Sprintf("entries after %d, of at least %d that were acknowledged; the damaged log is kept in %s", l.Last,
				l.Acknowledged, l.Aside),
		})
	}
	for i, m := range l.Members {
		name := ""
		if i == 0 {
			name = "Managers"
		}
		row := strings.TrimSpace(fmt.Sprintf("%s at %s %s", m.NodeID, m.Addr, m.Hostname))
		if m.RaftID == l.RaftID {
			row += " (this one)"
		}
		if !m.Votes {
			row += " (no vote yet)"
		}
		rows = append(rows, []string{name, row})
	}
	if len(l.Members) == 0 && l.Voters > 0 {
		rows = append(rows, []string{"Managers", fmt.Sprintf("%d at the newest snapshot; their names are encrypted", l.Voters)})
	}
	if len(l.Objects) > 0 {
		var kinds []string
		for _, kind := range []string{"service", "task", "node", "network", "secret", "config"} {
			kinds = append(kinds, phrase.Plural(l.Objects[kind], kind))
		}
		rows = append(rows, []string{"State", strings.Join(kinds, ", ") + " at the newest snapshot"})
	}
	return rows
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir() || errors.Is(err, os.ErrPermission)
}
