// Package csinode mounts cluster volumes on a node through its CSI drivers, and connects the leader to their
// controllers.
//
// A volume is mounted when a task starts, and only if the current session has assigned it. It is unmounted as soon as
// no task uses it, without waiting for the leader, so a node that is cut off lets go of the volumes of its fenced
// tasks. Each mount is recorded on disk before the driver is called, and a restarted daemon continues from there.
//
// A Node is safe for concurrent use. It makes one call at a time for each volume, and a driver that hangs delays only
// its own volumes.
package csinode

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/plugin"
)

// recordSuffix ends the name of the file that records a mount. It holds the api.VolumeAssignment, without secrets.
const recordSuffix = ".mount"

// failureGrace is how long a failure must last to be reported. Drivers are briefly absent when they or the daemon restart.
const failureGrace = 5 * time.Second

// Config holds the dependencies of a Node. All fields must be set.
type Config struct {
	// Dir holds the records of mounts.
	Dir string
	// Plugins finds the drivers that are managed plugins. It may be the zero value.
	Plugins plugin.Finder
	// Wanted reports whether a task that is starting or running has a volume.
	Wanted func(volumeID string) bool
	// Running reports whether a container with a volume is running, whatever the status of its task says.
	Running func(ctx context.Context, volumeID string) (bool, error)
	// Secret returns the value of an assigned secret.
	Secret func(id string) (value []byte, ok bool)
	// Release reports to the leader that a volume is no longer mounted.
	Release func(ctx context.Context, volumeID string) error
	// Described is called when the result of Describe has changed.
	Described func()
	Log       *slog.Logger
}

// Node holds the drivers and cluster volumes of a node.
type Node struct {
	cfg   Config
	calls keyed.Locks // by volume ID

	mu      sync.Mutex
	drivers []*driver // oldest first
	plugins []Endpoint
	volumes map[string]*volume
	changed chan struct{} // closed and replaced on each change
}

// volume is what the node knows of one volume. Its messages are replaced, never modified.
type volume struct {
	// assigned is the current session's assignment; nil for none. release is set if the leader wants the volume back.
	assigned *api.VolumeAssignment
	release  bool
	// recorded is the assignment with which the volume may be mounted; nil if it is not.
	recorded *api.VolumeAssignment
	// inherited is set if an earlier daemon wrote the record.
	inherited bool
	// published is set once this process has mounted it.
	published bool
	// expanded is the size to which this process has expanded the file system.
	expanded int64
	// failure is why the volume could not be unmounted or expanded.
	failure string
	// failing is when the attempts began to fail.
	failing time.Time
	// settling is set while a goroutine runs settle.
	settling bool
}

// Open reads the records of an earlier daemon.
func Open(cfg Config) (*Node, error) {
	n := &Node{cfg: cfg, volumes: map[string]*volume{}, changed: make(chan struct{})}
	entries, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the records of cluster volumes: %w", err)
	}
	for _, e := range entries {
		id, ok := strings.CutSuffix(e.Name(), recordSuffix)
		if !ok {
			continue
		}
		a := new(api.VolumeAssignment)
		data, err := os.ReadFile(filepath.Join(cfg.Dir, e.Name()))
		if err := errors.Join(err, proto.Unmarshal(data, a)); err != nil {
			cfg.Log.Warn("record of a cluster volume is damaged", slog.String("volume_id", id), slog.Any("error", err))
			continue // see unmountUnrecorded
		}
		n.volumes[id] = &volume{recorded: a, inherited: true}
	}
	return n, nil
}

// change runs edit under the lock and wakes all waiters.
func (n *Node) change(edit func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	edit()
	close(n.changed)
	n.changed = make(chan struct{})
}

// edit changes the state of one volume.
func (n *Node) edit(id string, edit func(*volume)) {
	n.change(func() {
		if n.volumes[id] == nil {
			n.volumes[id] = new(volume)
		}
		edit(n.volumes[id])
	})
}

// get returns a copy of a volume's state, and a channel that is closed at the next change.
func (n *Node) get(id string) (volume, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if v := n.volumes[id]; v != nil {
		return *v, n.changed
	}
	return volume{}, n.changed
}

// Assign applies the volumes among the changes of an assignment stream.
func (n *Node) Assign(changes []*api.AssignmentChange) {
	for _, c := range changes {
		if a := c.GetAssignment().GetVolume(); a != nil && filepath.IsLocal(a.GetId()) {
			n.edit(a.GetId(), func(v *volume) { v.assigned, v.release = a, c.GetAction() == api.AssignmentChange_REMOVE })
		}
	}
}

// EndSession discards the assignments: the leader may detach the volumes before the next session begins.
func (n *Node) EndSession() {
	n.change(func() {
		for _, v := range n.volumes {
			v.assigned, v.release = nil, false
		}
	})
}

// TasksChanged signals that the result of Config.Wanted may have changed.
func (n *Node) TasksChanged() { n.change(func() {}) }

// Failures returns why volumes could not be unmounted or expanded, by volume ID.
func (n *Node) Failures() map[string]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	failures := map[string]string{}
	for id, v := range n.volumes {
		if v.failure != "" && time.Since(v.failing) >= failureGrace {
			failures[id] = v.failure
		}
	}
	return failures
}

// AwaitUnmounts returns when none of a driver's volumes is mounted, except those for which stays returns true, or when
// ctx ends.
func (n *Node) AwaitUnmounts(ctx context.Context, driver string, stays func(volumeID string) bool) {
	for {
		var mounted []string
		n.mu.Lock()
		for id, v := range n.volumes {
			if v.recorded != nil && clustervol.SameDriver(v.recorded.GetDriver().GetName(), driver) {
				mounted = append(mounted, id)
			}
		}
		changed := n.changed
		n.mu.Unlock()
		leaving := false
		for _, id := range mounted {
			leaving = leaving || !stays(id)
		}
		if !leaving {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Run unmounts, releases and expands volumes until ctx ends. Mounts outlive it.
func (n *Node) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	registered := map[Endpoint]context.CancelFunc{}
	for {
		n.mu.Lock()
		n.registerPlugins(ctx, &group, registered)
		maps.DeleteFunc(n.volumes, func(_ string, v *volume) bool { return v.assigned == nil && v.recorded == nil && !v.settling })
		for id, v := range n.volumes {
			if !v.settling {
				v.settling = true
				group.Go(func() { n.settle(ctx, id) })
			}
		}
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// settle follows one volume until it is neither assigned nor mounted.
func (n *Node) settle(ctx context.Context, id string) {
	defer n.edit(id, func(v *volume) { v.settling, v.failure = false, "" })
	retry := backoff.New(backoff.Policy{First: 250 * time.Millisecond, Max: 10 * time.Second})
	for ctx.Err() == nil {
		v, changed := n.get(id)
		if v.assigned == nil && v.recorded == nil {
			return
		}
		failure := ""
		if err := n.step(ctx, id); err != nil {
			failure = err.Error()
		}
		if failure != v.failure && ctx.Err() == nil {
			n.edit(id, func(v *volume) {
				if v.failure == "" {
					v.failing = time.Now()
				}
				v.failure = failure
			})
			if failure != "" {
				n.cfg.Log.Warn("cluster volume has a problem, trying again", slog.String("volume_id", id), slog.String("error", failure))
			}
		}
		if failure != "" {
			_ = retry.Wait(ctx) // the loop checks ctx
			continue
		}
		retry.Reset()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// step does what a volume needs, apart from mounting it.
func (n *Node) step(ctx context.Context, id string) error {
	unlock, err := n.calls.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	v, _ := n.get(id)
	switch {
	case v.recorded != nil && (v.release || !n.cfg.Wanted(id)) && !n.onlyRecorded(ctx, v.recorded):
		return n.unmount(ctx, v.recorded)
	case v.release:
		if err := n.unmountUnrecorded(ctx, v.assigned); err != nil {
			return err
		}
		if err := n.cfg.Release(ctx, id); err != nil {
			return fmt.Errorf("report that it is unmounted: %w", err)
		}
		n.edit(id, func(now *volume) {
			if now.assigned == v.assigned {
				now.assigned, now.release = nil, false
			}
		})
	case clustervol.SameAttachment(v.recorded, v.assigned) && clustervol.ExpandTo(v.assigned) > v.expanded:
		if running, err := n.cfg.Running(ctx, id); !v.published && !running { // CSI expands only what is mounted
			return err
		}
		return n.expand(ctx, v.assigned)
	}
	return nil
}
