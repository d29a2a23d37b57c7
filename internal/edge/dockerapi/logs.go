package dockerapi

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
)

// timestampLayout is RFC 3339 with exactly nine digits.
const timestampLayout = "2006-01-02T15:04:05.000000000Z07:00"

func (a *API) serviceLogs(w http.ResponseWriter, r *http.Request) error {
	c, err := cluster.Control(a.manager)
	if err != nil {
		return err
	}
	s, err := cluster.FindService(r.Context(), c, r.PathValue("id"), false)
	if err != nil {
		return err
	}
	tty := s.GetSpec().GetTask().GetContainer().GetTty()
	return a.streamLogs(w, r, &api.LogSelector{ServiceIds: []string{s.GetId()}}, tty)
}

func (a *API) taskLogs(w http.ResponseWriter, r *http.Request) error {
	c, err := cluster.Control(a.manager)
	if err != nil {
		return err
	}
	t, err := cluster.FindTask(r.Context(), c, r.PathValue("id"))
	if err != nil {
		return err
	}
	return a.streamLogs(w, r, &api.LogSelector{TaskIds: []string{t.GetId()}}, t.GetSpec().GetContainer().GetTty())
}

// logOptions reads the query of a log request.
func logOptions(r *http.Request) (*api.LogSubscriptionOptions, error) {
	q := r.URL.Query()
	options := &api.LogSubscriptionOptions{Follow: httpapi.Bool(r, "follow")}
	if httpapi.Bool(r, "stdout") {
		options.Streams = append(options.Streams, api.LogStream_LOG_STREAM_STDOUT)
	}
	if httpapi.Bool(r, "stderr") {
		options.Streams = append(options.Streams, api.LogStream_LOG_STREAM_STDERR)
	}
	if len(options.Streams) == 0 {
		return nil, model.Errorf(model.Invalid, "must specify at least one of 'stdout' or 'stderr'")
	}
	since, err := httpapi.Time(q.Get("since"))
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid value for \"since\": %v", err)
	}
	if !since.IsZero() {
		options.Since = timestamppb.New(since)
	}
	if tail := q.Get("tail"); tail != "" && tail != "all" {
		n, err := strconv.ParseInt(tail, 10, 64)
		switch {
		case err != nil:
			return nil, model.Errorf(model.Internal, `tail value must be a positive integer or "all"`)
		case n < 0:
			return nil, model.Errorf(model.Internal, "negative tail values not supported")
		}
		options.Tail = -n - 1 // on the wire the last n lines are -n-1; 0 is all
	}
	return options, nil
}

// streamLogs reads the logs from all nodes and writes one frame per line. Errors after the response has begun are
// reported in the stream.
func (a *API) streamLogs(w http.ResponseWriter, r *http.Request, selector *api.LogSelector, tty bool) error {
	options, err := logOptions(r)
	if err != nil {
		return err
	}
	// Like Docker's, the last lines are counted before one stream is chosen.
	query := &skepv1.LogQuery{Stdout: true, Stderr: true, Follow: options.GetFollow(), Since: options.GetSince()}
	if options.GetTail() < 0 {
		query.Tail = new(uint32(min(-options.GetTail()-1, math.MaxUint32)))
	}
	cursor, err := a.manager.Follow()
	if err != nil {
		return err
	}
	problems := unscheduled(cursor.Snapshot(), selector)
	out := httpapi.NewBatch(httpapi.Begin(w, httpapi.StreamType(r, tty)))
	defer out.Flush() //nolint:errcheck // it fails if the client has gone
	lines := &lineWriter{stdout: out, stderr: out, timestamps: httpapi.Bool(r, "timestamps"), details: httpapi.Bool(r, "details")}
	if !tty {
		lines.stdout, lines.stderr = httpapi.Frames(out, httpapi.Stdout), httpapi.Frames(out, httpapi.Stderr)
	}
	err = a.logs.Read(r.Context(), swarmlogs.Selection{Services: selector.GetServiceIds(), Tasks: selector.GetTaskIds()},
		query, func(p swarmlogs.Part) error {
			if p.Problem != "" {
				problems = append(problems, p.Problem)
			}
			for _, l := range p.Lines {
				if !slices.Contains(options.GetStreams(), streamOf(l)) {
					continue
				}
				if err := lines.write(l); err != nil {
					return err
				}
			}
			return nil
		})
	if err == nil && len(problems) > 0 && !query.GetFollow() {
		err = status.Errorf(codes.Unknown, "warning: incomplete log stream. some logs could not be retrieved for the following reasons: %s",
			strings.Join(problems, ", "))
	}
	return endLogs(r.Context(), out, tty, err)
}

// unscheduled returns a problem for each selected task that has no node.
func unscheduled(s *store.Snapshot, selector *api.LogSelector) (problems []string) {
	look := func(t *api.Task) {
		if t != nil && t.GetNodeId() == "" {
			problems = append(problems, fmt.Sprintf("task %s has not been scheduled", t.GetId()))
		}
	}
	for _, id := range selector.GetServiceIds() {
		for t := range s.TasksByService(id) {
			look(t)
		}
	}
	for _, id := range selector.GetTaskIds() {
		look(s.Task(id))
	}
	return problems
}

func streamOf(l *skepv1.LogLine) api.LogStream {
	if l.GetStderr() {
		return api.LogStream_LOG_STREAM_STDERR
	}
	return api.LogStream_LOG_STREAM_STDOUT
}

func endLogs(ctx context.Context, out io.Writer, tty bool, err error) error {
	if err == nil || status.Code(err) == codes.Canceled || ctx.Err() != nil {
		return nil //nolint:nilerr // the logs or the client have ended
	}
	text := "Error grabbing logs: " + err.Error() + "\n"
	if !tty {
		out = httpapi.Frames(out, httpapi.System)
	}
	if _, writeErr := io.WriteString(out, text); writeErr != nil {
		return nil //nolint:nilerr // the client has gone
	}
	return fmt.Errorf("stream logs: %w", err)
}

// lineWriter writes log messages as "[timestamp SP][details SP]message".
type lineWriter struct {
	stdout, stderr      io.Writer
	timestamps, details bool

	line []byte // reused by each write
	// encoded are the details of the message last. Most messages have the same as the one before.
	last    *skepv1.LogLine
	encoded string
}

func (w *lineWriter) write(m *skepv1.LogLine) error {
	b := w.line[:0]
	if w.timestamps {
		b = append(m.GetTime().AsTime().AppendFormat(b, timestampLayout), ' ')
	}
	if w.details {
		if w.last == nil || m.GetTaskId() != w.last.GetTaskId() || !maps.Equal(m.GetAttributes(), w.last.GetAttributes()) {
			w.last, w.encoded = m, details(m)
		}
		b = append(append(b, w.encoded...), ' ')
	}
	w.line = append(b, m.GetData()...)
	to := w.stdout
	if m.GetStderr() {
		to = w.stderr
	}
	_, err := to.Write(w.line)
	return err
}

// details returns the attributes of a line, the task's context among them.
func details(m *skepv1.LogLine) string {
	attrs := map[string]string{}
	maps.Copy(attrs, m.GetAttributes())
	attrs["com.docker.swarm.node.id"] = m.GetNodeId()
	attrs[model.ServiceIDLabel] = m.GetServiceId()
	attrs[model.TaskIDLabel] = m.GetTaskId()
	return httpapi.Attributes(attrs)
}
