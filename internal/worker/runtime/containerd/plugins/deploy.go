package plugins

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/events"
	plugintypes "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

var _ runtime.ServicePlugins = (*Manager)(nil)

// deployment is what a service has asked for.
type deployment struct {
	Remote   string
	Settings []string
}

// Deploy implements runtime.ServicePlugins.
func (m *Manager) Deploy(ctx context.Context, from runtime.PluginSource, settings []string, enabled bool) error {
	want := &deployment{Remote: from.Remote, Settings: settings}
	d, err := m.fetchFor(ctx, from, want)
	if err != nil {
		return err
	}
	if d != nil {
		defer d.discard()
		if _, err := m.named(d.Name); err != nil {
			if err := m.add(ctx, d, events.ActionPull); err != nil {
				return err
			}
		}
	}
	r, release, err := m.acquire(ctx, from.Name)
	if err != nil {
		return err
	}
	defer release()
	r, err = m.converge(ctx, r, d, want, enabled)
	if err != nil || !enabled {
		return err
	}
	if !r.Enabled {
		return m.enable(ctx, r, startTimeout)
	}
	if _, err := m.run(ctx, r, startTimeout); err != nil {
		return fmt.Errorf("start plugin %s: %w", r.Name, err)
	}
	return nil
}

func byHand(name string) error {
	return model.Errorf(model.Precondition,
		"plugin %s was installed on this node with `docker plugin`: remove it there, or choose another name", name)
}

// fetchFor downloads a plugin, unless the node has that version; then the draft is nil.
func (m *Manager) fetchFor(ctx context.Context, from runtime.PluginSource, want *deployment) (*draft, error) {
	if e, err := m.named(from.Name); err == nil {
		switch r := e.record; {
		case r.Deployed == nil:
			return nil, byHand(r.Name)
		case r.Deployed.Remote == want.Remote:
			return nil, checkPrivileges(&r.Config, from.Privileges)
		case r.Enabled && !e.failed():
			if err := m.checkIdle(r); err != nil { // else each attempt would download it again
				return nil, err
			}
		}
	}
	d, err := m.pull(ctx, from, func(runtime.Progress) {})
	if err != nil {
		return nil, err
	}
	d.Name, d.Deployed = from.Name, want
	d.Settings, err = deployedSettings(&d.Config, want.Settings)
	if err != nil {
		d.discard()
		return nil, err
	}
	return d, nil
}

// converge gives a plugin that the caller has acquired the wanted version and settings. It disables the plugin if that is
// wanted or necessary.
func (m *Manager) converge(ctx context.Context, r *record, d *draft, want *deployment, enabled bool) (_ *record, err error) {
	if r.Deployed == nil {
		return nil, byHand(r.Name)
	}
	upgrade, changed := r.Deployed.Remote != want.Remote, !slices.Equal(r.Deployed.Settings, want.Settings)
	if upgrade && d == nil {
		return nil, model.Errorf(model.Unavailable, "plugin %s was changed meanwhile", r.Name)
	}
	next := *r
	next.Enabled, next.Deployed = false, want
	if changed && !upgrade {
		next.Settings, err = deployedSettings(&r.Config, want.Settings)
		if err != nil {
			return nil, err
		}
	}
	if r.Enabled && (upgrade || changed || !enabled) {
		r, err = m.disableIdle(ctx, r)
		if err != nil {
			return nil, err
		}
	}
	switch {
	case upgrade:
		return m.replace(r, d)
	case changed:
		return m.save(next)
	}
	return r, nil
}

// checkIdle returns an Unavailable error while a plugin has volumes mounted, which may not survive its restart.
func (m *Manager) checkIdle(r *record) error {
	if err := m.checkUnused(r, true); err != nil {
		return model.Errorf(model.Unavailable, "the change waits, because %v: stop or move what uses it, for example by draining the node", err)
	}
	return nil
}

// disableIdle disables a plugin that has nothing mounted, or has failed: that one cannot unmount anything, and a restart
// does it no harm.
func (m *Manager) disableIdle(ctx context.Context, r *record) (*record, error) {
	var before entry
	m.update(r.ID, func(e *entry) { before, e.fault = *e, errStarting }) // no mount can begin after the check
	if err := m.checkIdle(r); err != nil && !before.failed() {
		m.update(r.ID, func(e *entry) { e.fault = before.fault })
		return nil, err
	}
	return m.disable(ctx, r)
}

// deployedSettings returns the defaults with a service's settings. As with Docker, a name that the plugin does not
// declare becomes an environment variable, and an entry without a value is dropped.
func deployedSettings(c *plugintypes.Config, settings []string) (plugintypes.Settings, error) {
	s := defaults(c)
	for _, setting := range settings {
		name, value, ok := strings.Cut(setting, "=")
		if !ok {
			continue
		}
		switch next, err := apply(c, s, setting); {
		case err == nil:
			s = next
		case model.KindOf(err) == model.NotFound && !strings.Contains(name, "."):
			s.Env = withEnv(s.Env, name, value)
		default:
			return s, model.Invalidf("%v", err)
		}
	}
	return s, nil
}

// Check implements runtime.ServicePlugins.
func (m *Manager) Check(name string, enabled bool) error {
	e, err := m.named(name)
	switch {
	case err != nil:
		return fmt.Errorf("plugin %s was removed from the node", name)
	case enabled && !e.record.Enabled:
		return fmt.Errorf("plugin %s was disabled on the node", name)
	case enabled && e.failed():
		return fmt.Errorf("plugin %s is not running: %w", name, e.fault)
	}
	return nil
}

// Prune implements runtime.ServicePlugins.
func (m *Manager) Prune(ctx context.Context, wanted func(name string) bool) error {
	var errs []error
	for _, e := range m.entries() {
		if e.record.Deployed != nil && !wanted(e.record.Name) {
			errs = append(errs, m.prune(ctx, e.record.ID, wanted))
		}
	}
	return errors.Join(errs...)
}

func (m *Manager) prune(ctx context.Context, id string, wanted func(name string) bool) error {
	r, release, err := m.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if wanted(r.Name) {
		return nil
	}
	if err := m.checkUnused(r, false); err != nil {
		return err
	}
	if !hasFiles(filepath.Join(m.dir(r), propagatedDir)) {
		return m.remove(ctx, r)
	}
	// Some plugins keep the data of volumes there, also of those that this node has no record of.
	if r.Enabled {
		_, err = m.disable(ctx, r)
	}
	return err
}

// hasFiles reports whether a directory may contain anything but directories.
func hasFiles(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() || hasFiles(filepath.Join(dir, e.Name())) })
}
