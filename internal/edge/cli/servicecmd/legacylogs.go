package servicecmd

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Labels with which a manager marks the origin of every line.
const (
	labelTask = "com.docker.swarm.task.id"
	labelNode = "com.docker.swarm.node.id"
)

// printLegacyLogs prints the logs of a service or task from a manager that supports only Docker's log requests.
func printLegacyLogs(ctx context.Context, a *cmdutil.App, d *client.Client, name string, o client.ServiceLogsOptions, raw bool) error {
	source, err := findLogs(ctx, d, name)
	if err != nil {
		return err
	}
	if source.tty {
		o.Details = false
	}
	var stream io.ReadCloser
	if source.task {
		stream, err = d.TaskLogs(ctx, source.id, client.TaskLogsOptions(o))
	} else {
		stream, err = d.ServiceLogs(ctx, source.id, o)
	}
	if err != nil {
		return fmt.Errorf("read logs of %s: %w", name, err)
	}
	defer stream.Close() //nolint:errcheck // only read
	if source.tty {
		_, err = io.Copy(cmdutil.Raw(a.Out), stream)
	} else {
		p := &prefixer{
			timestamps: o.Timestamps, raw: raw, json: a.JSON,
			lookup: func(task, node string) string { return taskName(ctx, d, source.service, task, node) }, known: map[string]string{},
		}
		_, err = stdcopy.StdCopy(p.to(cmdutil.Raw(a.Out), "stdout"), p.to(cmdutil.Raw(a.Err), "stderr"), stream)
	}
	if ctx.Err() != nil { // regardless of the stream's error
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("read logs of %s: %w", name, err)
	}
	return nil
}

// logSource is the service or task whose logs are read.
type logSource struct {
	id, service string
	task, tty   bool
}

func findLogs(ctx context.Context, d *client.Client, name string) (logSource, error) {
	s, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err == nil {
		return logSource{id: s.Service.ID, service: s.Service.Spec.Name, tty: hasTTY(s.Service.Spec.TaskTemplate)}, nil
	}
	if !errdefs.IsNotFound(err) {
		return logSource{}, fmt.Errorf("read logs: %w", err)
	}
	t, err := d.TaskInspect(ctx, name, client.TaskInspectOptions{})
	if errdefs.IsNotFound(err) {
		return logSource{}, fmt.Errorf("there is no service or task %s: `skep ls` and `skep ps` list them", name)
	}
	if err != nil {
		return logSource{}, fmt.Errorf("read logs: %w", err)
	}
	source := logSource{id: t.Task.ID, service: cmdutil.ShortID(t.Task.ServiceID), task: true, tty: hasTTY(t.Task.Spec)}
	if s, err := d.ServiceInspect(ctx, t.Task.ServiceID, client.ServiceInspectOptions{}); err == nil {
		source.service = s.Service.Spec.Name
	}
	return source, nil
}

func hasTTY(t swarm.TaskSpec) bool { return t.ContainerSpec != nil && t.ContainerSpec.TTY }

// taskName names the origin of a line: service.slot@node.
func taskName(ctx context.Context, d *client.Client, service, task, node string) string {
	name := service + "." + cmdutil.ShortID(task)
	if t, err := d.TaskInspect(ctx, task, client.TaskInspectOptions{}); err == nil && t.Task.Slot > 0 {
		name = fmt.Sprintf("%s.%d", service, t.Task.Slot)
	}
	host := cmdutil.ShortID(node)
	if n, err := d.NodeInspect(ctx, node, client.NodeInspectOptions{}); err == nil {
		host = n.Node.Description.Hostname
	}
	return name + "@" + host
}

// prefixer puts the origin before every line. The API sends one line a frame, and
// StdCopy hands each frame to one Write.
type prefixer struct {
	timestamps, raw, json bool
	lookup                func(task, node string) string
	known                 map[string]string // task id to origin
}

func (p *prefixer) to(w io.Writer, stream string) io.Writer {
	return writerFunc(func(frame []byte) (int, error) {
		if _, err := w.Write(p.line(frame, stream)); err != nil {
			return 0, fmt.Errorf("print: %w", err)
		}
		return len(frame), nil
	})
}

type writerFunc func([]byte) (int, error)

// Write calls the function.
func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// line formats one frame: [timestamp SP]details SP message.
func (p *prefixer) line(frame []byte, stream string) []byte {
	if p.raw && !p.json {
		return frame
	}
	rest := frame
	var stamp, details []byte
	if p.timestamps {
		stamp, rest, _ = bytes.Cut(rest, []byte(" "))
	}
	if !p.raw {
		details, rest, _ = bytes.Cut(rest, []byte(" "))
	}
	origin := p.origin(string(details))
	if p.json {
		return cmdutil.JSONLine(map[string]string{
			"time": string(stamp), "task": origin, "stream": stream, "line": strings.TrimSuffix(string(rest), "\n"),
		})
	}
	var b bytes.Buffer
	if p.timestamps {
		b.Write(stamp)
		b.WriteByte(' ')
	}
	fmt.Fprintf(&b, "%s | ", origin)
	b.Write(rest)
	return b.Bytes()
}

// origin parses details: comma-separated, URL-escaped k=v pairs.
func (p *prefixer) origin(details string) string {
	labels := parseDetails(details)
	task := labels[labelTask]
	if task == "" {
		return ""
	}
	name, ok := p.known[task]
	if !ok {
		name = p.lookup(task, labels[labelNode])
		p.known[task] = name
	}
	return name
}

func parseDetails(s string) map[string]string {
	out := map[string]string{}
	for pair := range strings.SplitSeq(s, ",") {
		key, value, ok := strings.Cut(pair, "=")
		k, errK := url.QueryUnescape(key)
		v, errV := url.QueryUnescape(value)
		if ok && errK == nil && errV == nil {
			out[k] = v
		}
	}
	return out
}
