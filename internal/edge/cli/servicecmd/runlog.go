package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// taskLog is what has been printed of the log of one task.
type taskLog struct {
	// position and time are those of the last line.
	position string
	time     time.Time
	// damage says why the lines may differ from what the task wrote.
	damage string
}

// finishLogs prints the remaining lines of a run that has ended, and returns why its output is incomplete. The limits of a
// log matter only to a program that reads it.
func (w *runWatch) finishLogs(ctx context.Context, run *skepv1.JobRun) error {
	isProgramOutput := terminalOf(cmdutil.Raw(w.app.Out)) == nil
	var failures []error
	for _, id := range startedTasks(run) {
		log := w.logs[id]
		if log == nil {
			log = new(taskLog)
		}
		if err := w.print(ctx, id, log, false); err != nil {
			failures = append(failures, fmt.Errorf("read the log of task %s: %w", id, err))
		} else if log.damage != "" && isProgramOutput {
			failures = append(failures, fmt.Errorf("it comes from the log of task %s, which %s: for exact output, use "+
				"`skep run SERVICE -- COMMAND` with a node that runs Skep %s", id, log.damage, feature.NewestVersion))
		}
	}
	return errors.Join(failures...)
}

// print prints the lines of a task that follow those already printed.
func (w *runWatch) print(ctx context.Context, id string, log *taskLog, follow bool) error {
	query := skepclient.LogsOptions{Of: []string{id}, Tail: "all", Follow: follow}
	skipping := !log.time.IsZero()
	for l, err := range skepclient.New(w.docker).Logs(ctx, query) {
		at, _ := time.Parse(time.RFC3339Nano, l.Time) // zero for a message about the stream
		switch {
		case err != nil:
			return err
		case l.Error != "" || l.Note != "" && !follow:
			return errors.New(l.Error + l.Note)
		case l.Stream == "":
			continue
		}
		log.noteDamage(l)
		if skipping && at.Sub(log.time) < time.Second { // the time ends the search if the log was rotated
			skipping = l.Position != log.position
			continue
		}
		skipping, log.position, log.time = false, l.Position, at
		to := w.app.Out
		if l.Stream == "stderr" && !w.app.JSON {
			to = w.app.Err
		}
		w.mu.Lock()
		_, err = cmdutil.Raw(to).Write(formatLine(l, w.app.JSON, &logsFlags{raw: true}))
		w.mu.Unlock()
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	return nil
}

// noteDamage records whether a line shows that the log has replaced or dropped output.
func (t *taskLog) noteDamage(l skepclient.LogLine) {
	file, _, _ := strings.CutLast(l.Position, ".")
	lastFile, _, _ := strings.CutLast(t.position, ".")
	switch {
	case l.Stream == "stdout" && strings.ContainsRune(l.Line, utf8.RuneError):
		t.damage = "holds only text"
	case t.position != "" && file != lastFile:
		t.damage = "was rotated"
	}
}
