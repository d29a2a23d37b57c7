package gitcmd

import (
	"context"
	"io"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// logFollower prints the logs of the deployments that a command waits for.
type logFollower struct {
	a     *cmdutil.App
	stack string

	// id names the current deployment, and printed is what reader has printed of its log.
	id      string
	reader  *deploy.LogReader
	printed strings.Builder
	// isCurrent is set if the last read has succeeded.
	isCurrent bool
}

// print prints what is new in the log of a deployment. The status has the result, so a log that cannot be read is no
// error.
func (l *logFollower) print(ctx context.Context, id string) {
	docker, err := l.a.ConnectSwarm(ctx)
	if err != nil || id == "" || l.a.JSON {
		return
	}
	if id != l.id {
		l.printed.Reset()
		l.id, l.reader = id, deploy.NewLogReader(skepclient.New(docker), l.stack, id, io.MultiWriter(&l.printed, l.a.Out))
	}
	l.isCurrent = l.reader.Next(ctx) == nil && l.reader.Missing == ""
}

// hasPrintedAll reports whether the whole log of a deployment has been printed.
func (l *logFollower) hasPrintedAll(id string) bool {
	return l.isCurrent && id == l.id && l.printed.Len() > 0
}

func (l *logFollower) hasPrinted(text string) bool { return strings.Contains(l.printed.String(), text) }

// hasChangedServices reports whether the current deployment is known to have made a revision.
func (l *logFollower) hasChangedServices() bool {
	return l.reader != nil && l.reader.Summary.GetRevision() != 0
}

// shorten returns only the cause of an error that the log has shown in full.
func (l *logFollower) shorten(text string) string {
	if l.hasPrinted(text) {
		return gitsource.Cause(text)
	}
	return text
}

// runbook returns the steps to the data from before a deployment, or nil.
func (l *logFollower) runbook(id string) *skepv1.Runbook {
	if l.reader == nil || id != l.id {
		return nil
	}
	return l.reader.Summary.GetRunbook()
}
