package servicecmd

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

const (
	// lastLines is enough log lines to include a program's exit message.
	lastLines = "50"
	// logTimeout is the timeout for reading them.
	logTimeout = 5 * time.Second
)

// A symptom is a message that programs print when a container's security restrictions break them.
type symptom struct {
	text   string // in lower case
	remedy string
}

func symptoms() []symptom {
	return []symptom{
		{
			"read-only file system", "it writes where its container is read-only: mount a volume or a tmpfs there. For a file of the project, " +
				volumespec.WritableAdvice,
		},
		{
			"operation not permitted", "its container may lack a capability: see the service's cap_drop and `skep defaults ls`, " +
				"and add the capability with cap_add",
		},
	}
}

// explainConfined reads the log of the latest failed task and reports whether the container's security restrictions
// caused the failure. It prints nothing if the log cannot be read.
func explainConfined(ctx context.Context, a *cmdutil.App, e *skepv1.ExplainResponse) {
	failed := slices.Clone(e.GetTasks())
	failed = slices.DeleteFunc(failed, func(t *skepv1.TaskExplanation) bool { return t.GetState() != "failed" })
	if len(failed) == 0 {
		return
	}
	newest := slices.MaxFunc(failed, func(x, y *skepv1.TaskExplanation) int { return x.GetSince().AsTime().Compare(y.GetSince().AsTime()) })
	d, err := a.ConnectSwarm(ctx)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	stream, err := d.TaskLogs(ctx, newest.GetTaskId(), client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: lastLines})
	if err != nil {
		return
	}
	defer stream.Close() //nolint:errcheck // only read
	var log bytes.Buffer
	_, _ = stdcopy.StdCopy(&log, &log, stream) // a TTY log has a different format; use what was read before an error
	if line, remedy := findSymptom(log.String()); line != "" {
		a.Infof("\n%s logged: %s\n  %s", newest.GetName(), line, remedy)
	}
}

// findSymptom returns the last log line that matches a symptom, and the remedy.
func findSymptom(log string) (line, remedy string) {
	const most = 200 // characters
	for l := range strings.Lines(log) {
		for _, s := range symptoms() {
			if strings.Contains(strings.ToLower(l), s.text) {
				line, remedy = strings.TrimSpace(l), s.remedy
			}
		}
	}
	if r := []rune(line); len(r) > most {
		line = string(r[:most]) + "…"
	}
	return line, remedy
}
