package storage

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file simulates the nodes: their disks, their containers and their agents.

const (
	reportDelay = 300 * time.Millisecond
	startDelay  = 400 * time.Millisecond
	stopDelay   = 2 * time.Second
	claimRetry  = 5 * time.Second
	// maxWrites bounds the changes of the state at one instant.
	maxWrites = 300
)

// host is a machine. While it is cut off, its containers keep running.
type host struct {
	name, id   string
	cut        bool
	disks      map[string]*disk
	containers map[string]*container // by task ID
	reportAt   time.Time             // zero if its last report is current
}

// disk is one copy of a volume.
type disk struct {
	id string
	// writes are the numbers of the writes that it holds.
	writes []int
	// locked is set while a transfer keeps containers from starting.
	locked bool
}

type container struct {
	task    *api.Task
	running bool
	// due is when it next tries to start, or has stopped.
	due      time.Time
	stopping bool
}

func (h *host) node() *api.Node {
	state := api.NodeStatus_READY
	if h.cut {
		state = api.NodeStatus_DOWN
	}
	return &api.Node{
		Id: h.id, Spec: &api.NodeSpec{Annotations: new(api.Annotations)}, Status: &api.NodeStatus{State: state, Addr: "192.0.2." + h.name[1:]},
		Description: &api.NodeDescription{
			Hostname: h.name, Engine: &api.EngineDescription{
				Labels:  map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)},
				Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
			},
		},
	}
}

// changed schedules a report.
func (h *host) changed() { h.reportAt = cmp.Or(h.reportAt, time.Now().Add(reportDelay)) }

// use is a task's mount of a volume.
type use struct {
	name     string
	readOnly bool
}

func usesOf(t *api.Task) (list []use) {
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		if m.GetType() == api.Mount_BIND {
			continue
		}
		list = append(list, use{strings.ReplaceAll(m.GetSource(), "{{.Task.Slot}}", fmt.Sprint(t.GetSlot())), m.GetReadonly()})
	}
	return list
}

// users returns the running containers that mount a volume.
func (h *host) users(name string) (list []*container) {
	for _, c := range h.containers {
		if c.running && slices.ContainsFunc(usesOf(c.task), func(u use) bool { return u.name == name }) {
			list = append(list, c)
		}
	}
	return list
}

// runAgents does the work of the nodes that are not cut off, until ctx ends.
func (s *swarm) runAgents(ctx context.Context) {
	instant, writes := time.Now(), 0
	for cursor := s.state.Follow(); ctx.Err() == nil; cursor.Drain() {
		writes++
		if !instant.Equal(time.Now()) {
			instant, writes = time.Now(), 0
		}
		var wake time.Time
		s.mu.Lock()
		if writes > maxWrites {
			s.oracle.fail("the controllers keep writing")
			s.cancel() // or time would never advance
			s.mu.Unlock()
			return
		}
		_, _ = s.state.Update(ctx, func(tx *store.Tx) error { // it fails only when ctx ends
			for _, h := range s.hosts {
				if !h.cut && tx.Snapshot().Node(h.id) != nil {
					if err := s.runAgent(tx, h, &wake); err != nil {
						s.oracle.fail("node %s: %v", h.name, err)
					}
				}
			}
			return nil
		})
		s.mu.Unlock()
		var alarm <-chan time.Time
		if !wake.IsZero() {
			alarm = time.After(time.Until(wake))
		}
		select {
		case <-ctx.Done():
		case <-alarm:
		case <-cursor.Changed():
		}
	}
}

func (s *swarm) runAgent(tx *store.Tx, h *host, wake *time.Time) error {
	for id := range h.containers { // the node removes what it is not assigned
		if t := tx.Snapshot().Task(id); t.GetNodeId() != h.id || model.Terminal(t.GetStatus().GetState()) {
			delete(h.containers, id)
		}
	}
	var errs []error
	for _, t := range slices.Collect(tx.Snapshot().TasksByNode(h.id)) {
		if model.HoldsResources(t) {
			errs = append(errs, s.advance(tx, h, t))
		}
	}
	if !h.reportAt.IsZero() && !h.reportAt.After(time.Now()) {
		errs = append(errs, s.report(tx, h))
	}
	for _, c := range h.containers {
		if c.due.After(time.Now()) {
			*wake = model.Earlier(*wake, c.due)
		}
	}
	*wake = model.Earlier(*wake, h.reportAt)
	return errors.Join(errs...)
}

// advance takes a task one step further.
func (s *swarm) advance(tx *store.Tx, h *host, t *api.Task) error {
	c, state := h.containers[t.GetId()], t.GetStatus().GetState()
	switch {
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN && c != nil && c.running && !c.stopping:
		c.stopping, c.due = true, time.Now().Add(stopDelay)
	case c != nil && c.due.After(time.Now()) && (c.running || t.GetDesiredState() < api.TaskState_SHUTDOWN):
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN, c != nil && c.stopping:
		delete(h.containers, t.GetId())
		return setState(tx, t, api.TaskState_SHUTDOWN, "")
	case c == nil && state > api.TaskState_READY: // as after a state restore
		return setState(tx, t, api.TaskState_FAILED, "the container is gone")
	case c == nil:
		h.containers[t.GetId()] = &container{task: t, due: time.Now().Add(startDelay)}
		for _, u := range usesOf(t) {
			if h.disks[u.name] == nil {
				h.disks[u.name] = &disk{id: fmt.Sprint("v", s.next())}
				h.changed()
			}
		}
	case c.running && t.GetDesiredState() == api.TaskState_COMPLETE:
		delete(h.containers, t.GetId())
		return setState(tx, t, api.TaskState_COMPLETE, "")
	case c.running && state != api.TaskState_RUNNING:
		return setState(tx, t, api.TaskState_RUNNING, "")
	case c.running:
	case t.GetDesiredState() > api.TaskState_READY:
		return s.start(tx, h, c, t)
	case state < api.TaskState_READY:
		return setState(tx, t, api.TaskState_READY, "")
	}
	return nil
}

// start claims the volumes of a task, and starts it.
func (s *swarm) start(tx *store.Tx, h *host, c *container, t *api.Task) error {
	for _, other := range h.containers { // nodes always check this, but only a restored state should need it
		if s.restored && other.running && slotName(other.task) == slotName(t) {
			c.due = time.Now().Add(stopDelay)
			return nil
		}
	}
	var claimed []*skepv1.LocalVolume
	for _, u := range usesOf(t) {
		if d := h.disks[u.name]; d == nil || d.locked {
			delete(h.containers, t.GetId())
			return setState(tx, t, api.TaskState_REJECTED, "the volume is gone or locked")
		}
		claimed = append(claimed, &skepv1.LocalVolume{Name: u.name, Id: h.disks[u.name].id})
	}
	before := tx.Snapshot()
	wait, err := volumes.Claim(tx, rand.Reader, t, claimed)
	t = tx.Snapshot().Task(t.GetId())
	if err != nil || wait != "" {
		c.due = time.Now().Add(claimRetry)
		if err != nil || t.GetStatus().GetErr() == wait {
			return err
		}
		return setState(tx, t, api.TaskState_READY, wait)
	}
	s.oracle.checkHome(before, tx.Snapshot(), h, t)
	s.oracle.starts(tx.Snapshot(), h, t)
	c.running = true
	if t.GetDesiredState() == api.TaskState_COMPLETE {
		c.due = time.Now().Add(stopDelay)
	}
	return setState(tx, t, api.TaskState_RUNNING, "")
}

func setState(tx *store.Tx, t *api.Task, state api.TaskState, text string) error {
	t = model.CopyTask(t)
	t.Status = &api.TaskStatus{State: state, Err: text, Timestamp: timestamppb.Now(), AppliedAt: timestamppb.Now()}
	return tx.Update(t)
}

func (s *swarm) report(tx *store.Tx, h *host) error {
	req := &skepv1.ReportVolumesRequest{Complete: true}
	for name, d := range h.disks {
		req.Volumes = append(req.Volumes, &skepv1.LocalVolume{
			Name: name, Id: d.id, Empty: len(d.writes) == 0 && !s.seeded, InUse: len(h.users(name)) > 0,
		})
	}
	update, repeat := volumes.Report(tx.Snapshot(), tx.Snapshot().Node(h.id), req)
	h.reportAt = (time.Time{})
	if repeat {
		h.reportAt = time.Now().Add(claimRetry)
	}
	_, err := update.Save(tx, rand.Reader, math.MaxInt)
	return errors.Join(err, volumes.MarkReported(tx, rand.Reader, h.id))
}

func (s *swarm) host(id string) *host {
	if i := slices.IndexFunc(s.hosts, func(h *host) bool { return h.id == id || h.name == id }); i >= 0 {
		return s.hosts[i]
	}
	return nil
}

// stepTransfers does the next step of each transfer, as control/volumemover and the nodes do. backups are by snapshot.
func (s *swarm) stepTransfers(backups map[string]map[string][]int) error {
	return s.write(func(tx *store.Tx) error {
		var errs []error
		for _, t := range transfers.List(tx.Snapshot()) {
			from := s.host(t.GetFromNodeId())
			times := transfers.Times{Clock: time.Now()}
			if to := s.host(t.GetToNodeId()); to == nil || to.cut {
				times.Stalled = time.Since(t.GetStartedAt().AsTime())
			}
			switch action, why := transfers.Decide(tx.Snapshot(), t, times); action { //nolint:exhaustive // the others wait
			case transfers.GiveUp:
				_ = transfers.Fail(tx, rand.Reader, t, why) // it may refuse
			case transfers.Unlock:
				s.lock(from, t, false)
				errs = append(errs, transfers.Undone(tx, rand.Reader, t))
			case transfers.Proceed:
				errs = append(errs, s.proceed(tx, t, backups[t.GetBackup().GetSnapshot()]))
			case transfers.CleanUp:
				for _, name := range transfers.Names(t) {
					if t.GetStep() == skepv1.VolumeTransfer_DONE && from != nil && from.disks[name] != nil && from.disks[name].locked {
						delete(from.disks, name)
						from.changed()
					}
				}
				errs = append(errs, transfers.Remove(tx, t))
			}
		}
		return errors.Join(errs...)
	})
}

func (s *swarm) lock(h *host, t *skepv1.VolumeTransfer, locked bool) {
	for _, name := range transfers.Names(t) {
		if h != nil && h.disks[name] != nil {
			h.disks[name].locked = locked
		}
	}
}

func (s *swarm) proceed(tx *store.Tx, t *skepv1.VolumeTransfer, backup map[string][]int) error {
	from, to := s.host(t.GetFromNodeId()), s.host(t.GetToNodeId())
	if transfers.UsesStandby(t) {
		backup = s.sealed[t.GetStandby().GetId()].writes
	}
	for _, name := range transfers.Names(t) {
		switch step := t.GetStep(); {
		case step == skepv1.VolumeTransfer_STOPPING && transfers.HasSource(t) && len(from.users(name)) > 0:
			return nil
		case from != to && to.disks[name] != nil, backup == nil && (from == nil || from.disks[name] == nil):
			_ = transfers.Fail(tx, rand.Reader, t, "the volume is in the way, or gone") // it may refuse
			return nil
		}
	}
	if err := transfers.Advance(tx, rand.Reader, t); err != nil {
		return nil //nolint:nilerr // it must wait
	}
	if t.GetStep() == skepv1.VolumeTransfer_STOPPING && transfers.HasSource(t) {
		s.lock(from, t, true)
	}
	for _, v := range t.GetVolumes() {
		if t.GetStep() != skepv1.VolumeTransfer_INSTALLING {
			break
		}
		if transfers.IsFailover(t) {
			s.oracle.failedOver(t, v)
		}
		if transfers.UsesStandby(t) {
			s.sealed[t.GetStandby().GetId()].take(v.GetName())
		}
		if !transfers.Relocates(t) && transfers.HasSource(t) && from.disks[v.GetName()] != nil {
			s.oracle.discard(from.disks[v.GetName()].writes)
		}
		s.installed[t.GetId()] = true
		writes := backup[v.GetName()]
		if backup == nil {
			writes = from.disks[v.GetName()].writes
		} else {
			s.oracle.restored(t, v.GetName(), writes)
		}
		to.disks[v.GetName()] = &disk{id: v.GetNewId(), writes: slices.Clone(writes)}
		to.changed()
		s.oracle.note("%s is done", transfers.Title(t))
	}
	return nil
}
