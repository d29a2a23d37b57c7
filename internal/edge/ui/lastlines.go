package ui

import (
	"bytes"
	"context"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
)

const (
	// lastLines are shown of a task, of at most lineBytes, if its node answers within lineTime.
	lastLines = "20"
	lineBytes = 64 << 10
	lineTime  = 5 * time.Second
)

// showLines shows the last log lines of a task. Logs are fetched only on request.
func showLines(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	ctx, cancel := context.WithTimeout(ctx, lineTime)
	defer cancel()
	p := &plan{Title: "Last lines of " + form.Get("name"), Back: "overview"}
	found, err := c.TaskInspect(ctx, form.Get("task"), client.TaskInspectOptions{})
	if err != nil {
		return p, err
	}
	p.Command = "skep logs --tail " + lastLines + " " + found.Task.ID
	lines, err := c.TaskLogs(ctx, found.Task.ID, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: lastLines})
	if err != nil {
		return p, err
	}
	defer lines.Close() //nolint:errcheck // it is in memory
	var out bytes.Buffer
	if spec := found.Task.Spec.ContainerSpec; spec != nil && spec.TTY {
		_, err = out.ReadFrom(lines)
	} else {
		_, err = stdcopy.StdCopy(&out, &out, lines)
	}
	text := out.Bytes()
	p.Text = strings.ToValidUTF8(string(text[max(0, len(text)-lineBytes):]), "?")
	if p.Text == "" && err == nil {
		p.Text = "The task has no logs, or its node has removed them."
	}
	return p, err
}
