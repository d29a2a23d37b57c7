package agent

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/worker/logarchive"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// This file keeps and reads the logs of removed tasks.

// pruneLogsEvery is how often the archive is reduced to its limits.
const pruneLogsEvery = time.Minute

// archiveLog keeps the log of a task's container, which is about to be removed. A failure does not prevent that.
func (w *worker) archiveLog(ctx context.Context, c *container.InspectResponse) {
	if w.cfg.LogArchive == nil || c.LogPath == "" || docker.LogReadable(c.HostConfig.LogConfig) != nil {
		return
	}
	labels := c.Config.Labels
	t := logarchive.Task{ID: labels[labelTaskID], ServiceID: labels[model.ServiceIDLabel], ServiceName: labels[labelServiceName]}
	slot, _, _ := strings.Cut(strings.TrimPrefix(labels[labelTaskName], t.ServiceName+"."), ".")
	if n, err := strconv.ParseUint(slot, 10, 64); err == nil { // a global task has its node instead
		t.Slot = n
	}
	t.Begin = logBegin(ctx, c)
	if err := w.cfg.LogArchive.Add(t, c.LogPath); err != nil {
		w.cfg.Log.Warn("log of task not archived", slog.String("task_id", t.ID), slog.Any("error", err))
	}
}

// logBegin returns the time before which rotation may have deleted lines of a container, or zero.
func logBegin(ctx context.Context, c *container.InspectResponse) time.Time {
	cfg, err := docker.LogOptions(c.HostConfig.LogConfig)
	cfg.Path = c.LogPath
	if err != nil || cfg.Path == "" {
		return time.Time{}
	}
	return jsonlog.Begin(ctx, cfg)
}

// reportBegin reports that lines before a time may have been deleted, if a search reaches further back.
func (r *lineReader) reportBegin(begin time.Time) error {
	if since := r.query.GetSince(); begin.IsZero() || since != nil && since.AsTime().After(begin) {
		return nil
	}
	return r.tell(&skepv1.LogLines{CompleteSince: timestamppb.New(begin)})
}

// reportRotation is reportBegin for the containers of some tasks.
func (r *lineReader) reportRotation(ctx context.Context, taskIDs map[string]bool) error {
	if !r.query.GetArchived() {
		return nil
	}
	var begin time.Time
	for id := range taskIDs {
		containerID := r.agent.worker.task(id).GetStatus().GetContainer().GetContainerId()
		if c, err := r.agent.cfg.Engine.Inspect(ctx, containerID); containerID != "" && err == nil { // otherwise it has no lines
			begin = slices.MaxFunc([]time.Time{begin, logBegin(ctx, c)}, time.Time.Compare)
		}
	}
	return r.reportBegin(begin)
}

// pruneLogs keeps the archive within its limits until ctx ends.
func (w *worker) pruneLogs(ctx context.Context) {
	for {
		if err := w.cfg.LogArchive.Prune(w.cfg.Clock()); err != nil {
			w.cfg.Log.Warn("prune the logs of removed tasks", slog.Any("error", err))
		}
		if backoff.Sleep(ctx, pruneLogsEvery) != nil {
			return
		}
	}
}

// addArchived adds sources for the archived logs that the query selects, except those of the tasks in skip. It reports
// where the archive begins, if the query reaches further back.
func (r *lineReader) addArchived(skip map[string]bool) error {
	archive, q := r.agent.cfg.LogArchive, r.query
	if archive == nil || !q.GetArchived() {
		return nil
	}
	list, begin, err := archive.List(func(id string) bool { return q.GetAll() || slices.Contains(q.GetServiceIds(), id) })
	if err != nil {
		return model.Wrap(model.Internal, err, "list the logs of removed tasks")
	}
	type slot struct {
		serviceID string
		number    uint64
	}
	bySlot := map[slot][]logarchive.Log{}
	for _, l := range list {
		// The clock of file times is coarser than that of lines.
		isTooOld := q.GetSince() != nil && l.End.Add(time.Second).Before(q.GetSince().AsTime())
		if key := (slot{l.ServiceID, l.Slot}); !skip[l.ID] && !isTooOld {
			bySlot[key] = append(bySlot[key], l)
		}
	}
	for _, logs := range bySlot {
		r.merger.Add(r.archivedSource(logs))
	}
	return r.reportBegin(begin)
}

// archivedSource reads the logs of one slot in turn, so that a query opens few files however many tasks there were.
func (r *lineReader) archivedSource(logs []logarchive.Log) logflow.Source {
	return func(ctx context.Context, send logflow.SendFunc) error {
		for _, l := range logs {
			t := r.newTaskLog(&api.Task{Id: l.ID, ServiceId: l.ServiceID})
			t.archived = &l
			err := t.source(true)(ctx, func(m *skepv1.LogLines) error {
				m.Live = false // the next log has existing lines too
				return send(m)
			})
			if err != nil {
				return err
			}
		}
		return nil
	}
}
