package plugins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/process"
)

const (
	// startTimeout is how long a plugin may take to listen on its socket, by default.
	startTimeout = 30 * time.Second
	// resumeTimeout is how long the start of the daemon waits for plugins.
	resumeTimeout = 5 * time.Second
	// steady is how long a plugin must run before its restart delay is reset.
	steady = time.Minute
)

// Resume starts the enabled plugins that do not run, and watches all of them. It returns when each has been tried, or
// after a few seconds.
func (m *Manager) Resume(ctx context.Context) {
	scratch, _ := filepath.Glob(filepath.Join(m.cfg.Dir, scratchPrefix+"*")) // its only error is a bad pattern
	for _, dir := range scratch {
		if err := process.RemoveTree(dir); err != nil {
			m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "leftover of a plugin was not removed", slog.Any("error", err))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	var tries []<-chan struct{}
	for _, e := range m.entries() {
		if e.record.Enabled {
			tries = append(tries, m.watch(e.record))
		}
	}
	for _, tried := range tries {
		select {
		case <-tried:
		case <-ctx.Done():
		}
	}
}

// watch keeps a plugin running until stop is called. The channel is closed after the first attempt to start it.
func (m *Manager) watch(r *record) <-chan struct{} {
	first, stopped := make(chan struct{}), make(chan struct{})
	tried := sync.OnceFunc(func() { close(first) })
	m.update(r.ID, func(e *entry) { e.unwatch = sync.OnceFunc(func() { close(stopped) }) })
	m.cfg.Go(func(ctx context.Context) {
		defer tried()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			select {
			case <-stopped:
				cancel()
			case <-ctx.Done():
			}
		}()
		retry := backoff.New(backoff.Policy{First: 200 * time.Millisecond, Max: 30 * time.Second, Jitter: 0.2})
		for {
			p, err := m.revive(ctx, r, stopped)
			tried()
			if began := time.Now(); err == nil {
				err = m.wait(ctx, r, p)
				if time.Since(began) > steady {
					retry.Reset()
				}
			}
			if ctx.Err() != nil || closed(stopped) {
				return
			}
			m.update(r.ID, func(e *entry) {
				if !closed(stopped) {
					e.fault = err
				}
			})
			m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "plugin is not running, restarting it", slog.String("plugin", r.Name), slog.Any("error", err))
			if retry.Wait(ctx) != nil {
				return
			}
		}
	})
	return first
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// revive starts a plugin unless it runs or has been stopped.
func (m *Manager) revive(ctx context.Context, r *record, stopped <-chan struct{}) (process.Process, error) {
	unlock, err := m.locks.Lock(ctx, r.ID)
	if err != nil {
		return process.Process{}, err
	}
	defer unlock()
	if closed(stopped) {
		return process.Process{}, context.Canceled
	}
	return m.run(ctx, r, startTimeout)
}

// Enable implements runtime.Plugins.
func (m *Manager) Enable(ctx context.Context, ref string, timeout time.Duration) error {
	r, release, err := m.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	if r.Enabled {
		return model.Errorf(model.Conflict, "plugin %s already enabled", r.Name)
	}
	return m.enable(ctx, r, cmp.Or(timeout, startTimeout))
}

// enable starts a disabled plugin that the caller has acquired.
func (m *Manager) enable(ctx context.Context, r *record, timeout time.Duration) error {
	next := *r
	next.Enabled = true
	_, err := m.run(ctx, r, timeout)
	if err == nil {
		_, err = m.save(next)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("enable plugin %s: %w", r.Name, err), m.stop(ctx, r))
	}
	m.watch(&next)
	m.publish(events.ActionEnable, r)
	return nil
}

// Disable implements runtime.Plugins.
func (m *Manager) Disable(ctx context.Context, ref string, force bool) error {
	r, release, err := m.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	if !r.Enabled {
		return model.Errorf(model.Conflict, "plugin %s is already disabled", r.Name)
	}
	if !force {
		if err := m.checkUnused(r, false); err != nil {
			return err
		}
	}
	_, err = m.disable(ctx, r)
	return err
}

// disable stops an enabled plugin that the caller has acquired.
func (m *Manager) disable(ctx context.Context, r *record) (*record, error) {
	if err := m.stop(ctx, r); err != nil {
		return nil, err
	}
	next := *r
	next.Enabled = false
	r, err := m.save(next)
	if err == nil {
		m.publish(events.ActionDisable, r)
	}
	return r, err
}

// checkUnused returns a Conflict error that names the users of a plugin, if it has any. active is as in Config.Users.
func (m *Manager) checkUnused(r *record, active bool) error {
	users := m.cfg.Users(r.Name, active)
	if len(users) == 0 {
		mounts, err := m.propagatedMounts(r)
		if err != nil || len(mounts) == 0 || !r.Enabled {
			return err
		}
		users = []string{"the mount " + mounts[0].Mountpoint}
	}
	const shown = 5
	if len(users) > shown {
		users = append(users[:shown], "others")
	}
	return model.Errorf(model.Conflict, "plugin %s is in use by %s", r.Name, strings.Join(users, ", "))
}

// Remove implements runtime.Plugins.
func (m *Manager) Remove(ctx context.Context, ref string, force bool) error {
	r, release, err := m.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	if !force {
		if err := m.checkUnused(r, false); err != nil {
			return err
		}
		if r.Enabled {
			return model.Errorf(model.Conflict, "plugin %s is enabled", r.Name)
		}
	}
	return m.remove(ctx, r)
}

// remove stops and deletes a plugin that the caller has acquired.
func (m *Manager) remove(ctx context.Context, r *record) error {
	if err := m.stop(ctx, r); err != nil {
		return err
	}
	// What is mounted there belongs to volumes, and must not be deleted with the directory.
	if err := process.UnmountBelow(m.dir(r)); err != nil {
		return fmt.Errorf("remove plugin %s: %w", r.Name, err)
	}
	trash := filepath.Join(m.cfg.Dir, scratchPrefix+r.ID)
	if err := os.Rename(m.dir(r), trash); err != nil {
		return fmt.Errorf("remove plugin %s: %w", r.Name, err)
	}
	m.mu.Lock()
	delete(m.all, r.ID)
	m.mu.Unlock()
	m.publish(events.ActionRemove, r)
	return process.RemoveTree(trash)
}

// Halt stops all plugins for a shutdown. They stay enabled, so the next daemon starts them.
func (m *Manager) Halt(ctx context.Context) error {
	all := m.entries()
	errs := make([]error, len(all))
	var group sync.WaitGroup
	for i, e := range all {
		group.Go(func() {
			r, release, err := m.acquire(ctx, e.record.ID)
			if err == nil {
				defer release()
				errs[i] = m.stop(ctx, r)
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}
