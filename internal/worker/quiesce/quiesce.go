// Package quiesce lets a caller read volumes while no container writes to them, for backups and standby copies.
//
// It has no state of its own. The callers on one node share a set of locks, so that their pauses never overlap. The
// runtime freezes the containers, and thaws them if the daemon dies.
package quiesce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// thawTime is the part of a limit that is reserved for thawing.
const thawTime = 100 * time.Millisecond

// ErrLimit is the error of a pause that has reached its limit.
var ErrLimit = errors.New("the pause has reached its limit")

// Engine is the part of a container runtime that a pause needs.
type Engine interface {
	runtime.Inspector
	runtime.Freezer
}

// Dir is a directory or a file of the node.
type Dir struct {
	// Paths all lead to it.
	Paths []string
	// Except are the paths below it that the caller does not read.
	Except []string
}

// isReachedBy reports whether a bind mount of a source gives access to what the caller reads. A mount of a system
// directory such as / is for monitoring or administration, and does not count.
func (d Dir) isReachedBy(source string) bool {
	return hostpath.MayHoldData(source) && !slices.ContainsFunc(d.Except, func(dir string) bool { return hostpath.Within(dir, source) }) &&
		slices.ContainsFunc(d.Paths, func(path string) bool { return hostpath.Overlap(path, source) })
}

// Volumes are some volumes and directories of a node. All fields but Dirs are required.
type Volumes struct {
	Engine Engine
	Names  []string
	Dirs   []Dir
	// Locks are held, by container ID, during a pause.
	Locks *keyed.Locks
}

// Writers returns the containers that mount one of them for writing, running or not.
func (v Volumes) Writers(ctx context.Context) ([]*container.InspectResponse, error) {
	all, err := v.Engine.List(ctx)
	return slices.DeleteFunc(all, func(c *container.InspectResponse) bool {
		return !slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return m.RW && v.has(m) })
	}), err
}

func (v Volumes) has(m container.MountPoint) bool {
	if m.Type == mount.TypeBind {
		return slices.ContainsFunc(v.Dirs, func(d Dir) bool { return d.isReachedBy(m.Source) })
	}
	return slices.Contains(v.Names, m.Name)
}

func (v Volumes) writerIDs(ctx context.Context, match func(*container.InspectResponse) bool) (ids []string, _ error) {
	list, err := v.Writers(ctx)
	for _, c := range list {
		if match(c) {
			ids = append(ids, c.ID)
		}
	}
	return ids, err
}

func runs(c *container.InspectResponse) bool { return c.State.Running }

func writes(c *container.InspectResponse) bool { return c.State.Running && !c.State.Paused }

// Pause calls read while the writers are frozen, and returns for how long they were. They resume within the limit, even
// if read has not returned; the error is then ErrLimit.
func (v Volumes) Pause(ctx context.Context, limit time.Duration, read func(context.Context) error) (time.Duration, error) {
	running, err := v.writerIDs(ctx, runs)
	if err != nil {
		return 0, err
	}
	unlock, err := v.Locks.LockAll(ctx, running)
	if err != nil {
		return 0, err
	}
	defer unlock()
	// One that has started since has no lock, and fails Undisturbed.
	ids, err := v.writerIDs(ctx, func(c *container.InspectResponse) bool { return writes(c) && slices.Contains(running, c.ID) })
	if err != nil {
		return 0, err
	}
	if len(ids) == 0 {
		return 0, v.Undisturbed(ctx, read)
	}
	return v.whileFrozen(ctx, ids, limit, read)
}

func (v Volumes) whileFrozen(
	ctx context.Context, ids []string, limit time.Duration, read func(context.Context) error,
) (paused time.Duration, _ error) {
	began, resume, err := v.Engine.Freeze(ctx, ids, limit)
	if err != nil {
		return 0, err
	}
	thaw := sync.OnceValue(func() error {
		defer func() { paused = time.Since(began) }()
		return resume()
	})
	deadline := began.Add(limit - thawTime)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = thaw() })() // at once, while read is still ending
	err = cmp.Or(v.Undisturbed(ctx, read), context.Cause(ctx))
	if !time.Now().Before(deadline) { // the timer of ctx can be late, and the runtime thaws by itself
		err = ErrLimit
	}
	err = errors.Join(err, thaw())
	return paused, err
}

// Undisturbed calls read, and fails if a container has run on the volumes meanwhile.
func (v Volumes) Undisturbed(ctx context.Context, read func(context.Context) error) error {
	before, err := v.Writers(ctx)
	if err != nil {
		return err
	}
	if err := read(ctx); err != nil {
		return err
	}
	after, err := v.Writers(ctx)
	if err != nil {
		return err
	}
	states := map[string]string{}
	state := func(c *container.InspectResponse) string { return c.State.StartedAt + " " + c.State.FinishedAt }
	for _, c := range before {
		states[c.ID] = state(c)
	}
	for _, c := range slices.Concat(before, after) {
		if writes(c) || c.State.Status != container.StateCreated && states[c.ID] != state(c) {
			return fmt.Errorf("container %s started, stopped or resumed while its volumes were read", strings.TrimPrefix(c.Name, "/"))
		}
	}
	return nil
}
