package swarmlogs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/logflow"
)

const (
	// beat is the heartbeat interval of an idle stream, by which clients detect a lost connection.
	beat = 2 * time.Second
	// mostLast bounds the combined tail of all tasks, which is buffered until all nodes have responded.
	mostLast = 50000
	// mostAround bounds the context lines around each match.
	mostAround = 1000
)

// request is a parsed log request.
type request struct {
	query *skepv1.LogQuery
	// last is the number of last lines of all tasks together to begin with, limit that of all lines; 0 for all.
	last, limit int
	text        bool // not JSON
	file        string
}

func newRequest(r *http.Request) (request, error) {
	v := r.URL.Query()
	out := request{
		query: &skepv1.LogQuery{Stdout: httpapi.Bool(r, "stdout"), Stderr: httpapi.Bool(r, "stderr"), Follow: httpapi.Bool(r, "follow")},
	}
	q := out.query
	if !q.GetStdout() && !q.GetStderr() {
		q.Stdout, q.Stderr = true, true
	}
	if text := v.Get("find"); text != "" {
		q.Pattern = &skepv1.LogPattern{Text: text, Regexp: httpapi.Bool(r, "regexp"), IgnoreCase: httpapi.Bool(r, "ignorecase")}
		if _, err := logs.NewFinder(q.GetPattern()); err != nil {
			return out, err
		}
	}
	var err error
	q.Since, err = Moment(v, "since")
	if err != nil {
		return out, err
	}
	q.Until, err = Moment(v, "until")
	if err != nil {
		return out, err
	}
	q.Archived = q.GetSince() != nil || q.GetUntil() != nil || q.GetPattern() != nil
	var tail, around int
	for _, n := range []struct {
		name string
		to   *int
		most int
	}{{"tail", &tail, 1 << 30}, {"last", &out.last, mostLast}, {"limit", &out.limit, 1 << 30}, {"context", &around, mostAround}} {
		text := v.Get(n.name)
		if text == "" || text == "all" {
			continue
		}
		*n.to, err = strconv.Atoi(text)
		if err != nil || *n.to < 0 || *n.to > n.most {
			return out, model.Errorf(model.Invalid, "%s %q is not a number from 0 to %d", n.name, text, n.most)
		}
	}
	if text := v.Get("tail"); text != "" && text != "all" {
		q.Tail = new(uint32(tail))
	}
	if out.last > 0 && (q.Tail == nil || int(*q.Tail) > out.last) {
		q.Tail = new(uint32(out.last))
	}
	if q.GetPattern() != nil {
		q.Before, q.After = uint32(around), uint32(around)
	}
	switch format := v.Get("format"); format {
	case "", "json":
	case "text":
		out.text, out.file = true, fileName(v)
	default:
		return out, model.Errorf(model.Invalid, "format %q is neither json nor text", format)
	}
	return out, nil
}

// Moment reads a time: seconds since 1970, or as RFC 3339 has it.
func Moment(v url.Values, name string) (*timestamppb.Timestamp, error) {
	text := v.Get(name)
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return timestamppb.New(t), nil
	}
	t, err := httpapi.Time(text)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%s %q is neither a time like 2006-01-02T15:04:05Z nor seconds since 1970", name, text)
	}
	if t.IsZero() {
		return nil, nil //nolint:nilnil // no bound
	}
	return timestamppb.New(t), nil
}

// fileName names the file that a browser saves.
func fileName(v url.Values) string {
	var parts []string
	for _, key := range []string{"service", "stack", "task", "node", "of"} {
		parts = append(parts, v[key]...)
	}
	clean := strings.Map(func(r rune) rune {
		if r < 0x80 && (r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_.", r)) {
			return r
		}
		return '_'
	}, strings.Join(parts, "-"))
	return clean[:min(len(clean), 100)] + ".log"
}

// Serve answers a request with the lines that it asks for: as JSON, one value a line, or as a text to save.
func (r *Reader) Serve(w http.ResponseWriter, req *http.Request) error {
	asked, err := newRequest(req)
	if err != nil {
		return err
	}
	cursor, err := r.manager.Follow()
	if err != nil {
		return err
	}
	seen, err := scope.View(req.Context(), cursor.Snapshot())
	if err != nil {
		return err
	}
	from, err := newSelection(seen, req.URL.Query())
	switch {
	case err != nil:
	case httpapi.Bool(req, "https"):
		from, err = from.onlyAccessLogs(seen)
	case httpapi.Bool(req, "withhttps"):
		from.AccessLogs = from.routedServices(seen)
	}
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Accel-Buffering", "no") // proxies pass it on at once
	kind := "application/x-ndjson"
	if asked.text {
		kind = "text/plain; charset=utf-8"
		h.Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", asked.file))
	}
	ctx, cancel := context.WithCancel(req.Context())
	defer cancel()
	a := &answer{request: asked, out: logflow.NewPulse(httpapi.Begin(w, kind)), names: names{reader: r, tasks: map[string]taskName{}}}
	if !asked.text {
		var beats sync.WaitGroup
		defer beats.Wait()
		defer cancel()
		beats.Go(func() { a.out.Beat(ctx, beat, func() error { return a.write([]client.LogLine{{}}) }) })
	}
	err = r.Read(ctx, from, asked.query, a.take)
	if err == nil || a.full {
		return a.flush()
	}
	if req.Context().Err() != nil {
		return nil // the client has gone
	}
	return a.write([]client.LogLine{{Error: err.Error()}})
}

// answer writes what a Reader reads.
type answer struct {
	request

	out   *logflow.Pulse
	names names
	kept  []*skepv1.LogLine // buffers the tail until all existing lines have arrived
	live  bool
	count int
	full  bool // the limit is reached
}

// errFull stops a read that has reached the limit.
var errFull = model.Errorf(model.Exhausted, "enough lines")

func (a *answer) take(p Part) error {
	if p.Note != "" {
		return a.write([]client.LogLine{{Note: p.Note, Node: a.names.node(p.NodeID)}})
	}
	if p.Notice != "" {
		return a.write([]client.LogLine{{Notice: p.Notice}})
	}
	lines := p.Lines
	if a.last > 0 && !a.live {
		a.kept = append(a.kept, lines...)
		if len(a.kept) > 2*a.last || p.Live {
			a.kept = append(a.kept[:0:0], a.kept[max(0, len(a.kept)-a.last):]...)
		}
		if !p.Live {
			return nil
		}
		lines, a.kept = a.kept, nil
	}
	if a.limit > 0 && a.count+len(lines) >= a.limit {
		lines, a.full = lines[:a.limit-a.count], true
	}
	a.count += len(lines)
	var out []client.LogLine
	for _, l := range lines {
		if isAccessLine(l) {
			out = append(out, a.names.accessLine(l))
		} else {
			out = append(out, a.names.line(l))
		}
	}
	if p.Live {
		a.live = true
		out = append(out, client.LogLine{Live: true})
	}
	if err := a.write(out); err != nil {
		return err
	}
	if a.full {
		return errFull
	}
	return nil
}

// flush writes what is still kept.
func (a *answer) flush() error {
	if len(a.kept) == 0 {
		return nil
	}
	return a.take(Part{Live: true})
}

// write sends lines together.
func (a *answer) write(lines []client.LogLine) error {
	var b bytes.Buffer
	for _, l := range lines {
		if a.text {
			printLine(&b, l)
			continue
		}
		if err := json.NewEncoder(&b).Encode(l); err != nil {
			return err
		}
	}
	_, err := a.out.Write(b.Bytes())
	return err
}

// printLine writes a line as plain text.
func printLine(b *bytes.Buffer, l client.LogLine) {
	switch {
	case l.Live:
	case l.Error != "":
		fmt.Fprintf(b, "-- the log ends here: %s --\n", l.Error)
	case l.Note != "" || l.Notice != "":
		fmt.Fprintf(b, "-- %s --\n", cmp.Or(l.Note, l.Notice))
	default:
		fmt.Fprintf(b, "%s %s@%s | ", l.Time, l.Task, l.Node)
		if l.Bytes != nil {
			b.Write(l.Bytes)
		} else {
			b.WriteString(l.Line)
		}
		b.WriteByte('\n')
	}
}

// taskName holds the display names of a task.
type taskName struct{ service, task, node string }

// names caches the display names of tasks.
type names struct {
	reader *Reader
	tasks  map[string]taskName // by id
}

func slotName(t *api.Task) string {
	return fmt.Sprintf("%s.%d", t.GetServiceAnnotations().GetName(), t.GetSlot())
}

func (n *names) node(id string) string {
	cursor, err := n.reader.manager.Follow()
	if err != nil {
		return id
	}
	return cmp.Or(cursor.Snapshot().Node(id).GetDescription().GetHostname(), id)
}

func (n *names) of(l *skepv1.LogLine) taskName {
	if name, ok := n.tasks[l.GetTaskId()]; ok {
		return name
	}
	short := l.GetTaskId()[:min(12, len(l.GetTaskId()))]
	name := taskName{service: cmp.Or(l.GetServiceName(), l.GetServiceId()), node: n.node(l.GetNodeId())}
	name.task = name.service + "." + short
	if l.GetSlot() != 0 {
		name.task = fmt.Sprintf("%s.%d", name.service, l.GetSlot())
	}
	if cursor, err := n.reader.manager.Follow(); err == nil {
		if t := cursor.Snapshot().Task(l.GetTaskId()); t != nil {
			name.service = t.GetServiceAnnotations().GetName()
			name.task = name.service + "." + short
			if t.GetSlot() != 0 {
				name.task = slotName(t)
			}
		}
	}
	n.tasks[l.GetTaskId()] = name
	return name
}

func (n *names) line(l *skepv1.LogLine) client.LogLine {
	name := n.of(l)
	out := client.LogLine{
		Time: l.GetTime().AsTime().Format(time.RFC3339Nano), Service: name.service, Task: name.task, TaskID: l.GetTaskId(), Node: name.node,
		Stream: "stdout", Context: l.GetBeside(), Position: l.GetFile() + "." + strconv.FormatInt(l.GetOffset(), 36),
	}
	if l.GetStderr() {
		out.Stream = "stderr"
	}
	data := bytes.TrimSuffix(l.GetData(), []byte("\n"))
	out.Line = string(data)
	if !utf8.Valid(data) {
		out.Line, out.Bytes = strings.ToValidUTF8(out.Line, "\uFFFD"), data
	}
	return out
}
