package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// A volume plugin owns its volumes. The Store keeps a record of each one that was used on this node, so that it is
// never mistaken for a new local volume while its plugin is away.

const (
	localDriver = "local"
	// pluginCreateTime is how long callers that do not retry wait for a plugin to create a volume.
	pluginCreateTime = 3 * time.Minute
	// askTimeout bounds the requests that go to all plugins, so that one that hangs does not block the others' users.
	askTimeout = 3 * time.Second
)

// driver returns the name of the volume's driver.
func (v *record) driver() string { return cmp.Or(v.Driver, localDriver) }

// external reports whether the volume's data is a file system that is mounted only while it is in use.
func (v *record) external() bool { return v.Driver != "" || mountable(v.Options) }

// ensure is create for all drivers. Without a driver in the request, an existing volume of a plugin takes precedence
// over a new local one, as with Docker. It waits for the named plugin at most for wait; the call goes on after that.
func (s *Store) ensure(ctx context.Context, req volume.CreateRequest, ofTask bool, wait time.Duration) (*record, string, error) {
	_, unnamed := req.Labels[anonymousLabel]
	v, source := s.get(req.Name), req.Labels[stackcopies.VolumeLabel]
	hasOnlyName := req.Name != "" && !unnamed && req.Driver == "" && len(req.DriverOpts) == 0
	if v == nil && hasOnlyName && source == "" {
		var err error
		v, err = s.adopt(ctx, req)
		if err != nil {
			return nil, "", err
		}
	}
	switch {
	case v != nil && v.external() && source != "":
		return nil, "", model.Errorf(model.Conflict, "volume %s exists with a driver or its options, so the copy of stack %s could write to "+
			"the data of that stack: give the copy another name, or remove the volume from this node", v.Name, source)
	case v != nil && req.Driver != "" && !plugin.SameName(v.driver(), req.Driver):
		return nil, "", model.Errorf(model.Conflict, "volume %s exists already with the driver %s, not %s: remove it, or choose another name",
			v.Name, v.driver(), req.Driver)
	case v != nil && v.Driver != "":
		if err := s.recreate(ctx, v, req, ofTask, wait); err != nil {
			return nil, "", err
		}
		if len(v.Options) > 0 && len(req.DriverOpts) > 0 && !maps.Equal(v.Options, req.DriverOpts) {
			return v, "volume " + v.Name + " exists already and keeps its options", nil
		}
		return v, "", nil
	case req.Driver == "" || req.Driver == localDriver:
		return s.create(req, ofTask)
	}
	v, err := s.createInPlugin(ctx, req, ofTask, wait)
	return v, "", err
}

// recreate creates a recorded volume again if its plugin has forgotten it, as plugins do that keep their list of volumes
// in the root file system that an upgrade replaces. A plugin that is away is left for the mount to wait for.
func (s *Store) recreate(ctx context.Context, v *record, req volume.CreateRequest, ofTask bool, wait time.Duration) error {
	if on, err := s.mounted(); err != nil || req.Driver == "" || len(on[v.Name]) > 0 {
		return err
	}
	if len(v.Options) > 0 {
		req.DriverOpts = v.Options
	}
	_, err := s.createInPlugin(ctx, req, ofTask, wait)
	if _, slow := errors.AsType[*runtime.MountError](err); slow || plugin.Refused(err) {
		return err
	}
	return nil
}

func (s *Store) createInPlugin(ctx context.Context, req volume.CreateRequest, ofTask bool, wait time.Duration) (_ *record, err error) {
	if _, err := s.cfg.Plugins.Find(req.Driver); err != nil {
		return nil, model.Wrap(model.KindOf(err), err, "error looking up volume plugin "+req.Driver)
	}
	if req.Name == "" {
		req, err = anonymous(req)
	} else {
		err = docker.ValidateVolumeName(req.Name)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = s.await(ctx, req.Name, func(ctx context.Context) error {
		p, err := s.cfg.Plugins.Lookup(ctx, req.Driver, plugin.VolumeDriver)
		if err != nil {
			return err
		}
		_, err = p.GetVolume(ctx, req.Name)
		if plugin.Refused(err) {
			err = p.CreateVolume(ctx, req.Name, req.DriverOpts)
		}
		if err != nil {
			return fmt.Errorf("create volume %s: %w", req.Name, err)
		}
		return s.keep(ctx, p, req, ofTask)
	})
	if errors.Is(err, errBusy) {
		return nil, &runtime.MountError{
			Volume: req.Name, Slow: true, Text: fmt.Sprintf("create volume %s: plugin %s has not responded yet", req.Name, req.Driver),
		}
	}
	if err != nil {
		return nil, err
	}
	if v := s.get(req.Name); v != nil && plugin.SameName(v.Driver, req.Driver) {
		return v, nil
	}
	return nil, model.Errorf(model.Conflict, "volume %s was removed or replaced while it was created", req.Name)
}

// keep records a volume of a plugin, unless the name has a record. The options of a task may hold credentials, and are
// not needed again, so they are not written to disk.
func (s *Store) keep(ctx context.Context, p plugin.Plugin, req volume.CreateRequest, ofTask bool) error {
	v := &record{Name: req.Name, Created: time.Now().UTC(), Labels: maps.Clone(req.Labels), Driver: p.Name, Scope: p.VolumeScope(ctx)}
	if !ofTask {
		v.Options = maps.Clone(req.DriverOpts)
	}
	s.mu.Lock()
	known := s.all[v.Name] != nil
	if !known {
		s.all[v.Name] = v
	}
	s.mu.Unlock()
	if known {
		return nil
	}
	if err := errors.Join(os.MkdirAll(s.dir(v.Name), 0o755), s.cfg.Records.Put(v.Name, v)); err != nil {
		s.mu.Lock()
		delete(s.all, v.Name)
		s.mu.Unlock()
		return fmt.Errorf("create volume %s: %w", v.Name, err)
	}
	s.publishOf(events.ActionCreate, v)
	return nil
}

// eachDriver calls ask for all volume plugins at once.
func (s *Store) eachDriver(ctx context.Context, ask func(context.Context, plugin.Plugin) error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, p := range s.cfg.Plugins.All() {
		all.Go(func() {
			p, err := s.cfg.Plugins.Lookup(ctx, p.Name, plugin.VolumeDriver)
			if err == nil {
				err = ask(ctx, p)
			}
			if model.KindOf(err) == model.Unavailable {
				s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "volumes of a plugin are not known", slog.Any("error", err))
			}
		})
	}
	all.Wait()
}

// search asks the plugins for a volume without a record. The result is not stored, and nil if none has the volume.
func (s *Store) search(ctx context.Context, name string) (*record, error) {
	if docker.ValidateVolumeName(name) != nil {
		return nil, nil //nolint:nilnil,nilerr // no volume has such a name
	}
	var mu sync.Mutex
	var found []*record
	s.eachDriver(ctx, func(ctx context.Context, p plugin.Plugin) error {
		v, err := p.GetVolume(ctx, name)
		if err == nil {
			v.Name = name
			r := unrecorded(p, p.VolumeScope(ctx), *v)
			mu.Lock()
			defer mu.Unlock()
			found = append(found, r)
		}
		return err
	})
	switch len(found) {
	case 0:
		return nil, ctx.Err()
	case 1:
		return found[0], nil
	default:
		return nil, model.Errorf(model.Conflict, "the plugins %s and %s both have a volume %s: name the driver", found[0].Driver,
			found[1].Driver, name)
	}
}

func unrecorded(p plugin.Plugin, scope string, v plugin.Volume) *record {
	created, _ := time.Parse(time.RFC3339, v.CreatedAt) // it is optional
	return &record{Name: v.Name, Created: created, Driver: p.Name, Scope: scope}
}

// find returns the record of a volume, or else what a plugin reports about it. The error is NotFound if there is neither.
func (s *Store) find(ctx context.Context, name string) (*record, error) {
	if v := s.get(name); v != nil {
		return v, nil
	}
	v, err := s.search(ctx, name)
	if v == nil && err == nil {
		err = docker.NoSuchVolume(name)
	}
	return v, err
}

// adopt records a volume that a plugin has, for example because another node created it. It returns nil if none has.
func (s *Store) adopt(ctx context.Context, req volume.CreateRequest) (*record, error) {
	v, err := s.search(ctx, req.Name)
	if v == nil {
		return nil, err
	}
	p, err := s.cfg.Plugins.Find(v.Driver)
	if err == nil {
		err = s.keep(ctx, p, req, false)
	}
	return s.get(req.Name), err
}

// withUnrecorded adds the volumes that only their plugins know.
func (s *Store) withUnrecorded(ctx context.Context, all []*record) []*record {
	var mu sync.Mutex
	seen := map[string]bool{}
	s.eachDriver(ctx, func(ctx context.Context, p plugin.Plugin) error {
		list, err := p.ListVolumes(ctx)
		scope := p.VolumeScope(ctx)
		mu.Lock()
		defer mu.Unlock()
		for _, v := range list {
			if s.get(v.Name) == nil && !seen[v.Name] {
				all, seen[v.Name] = append(all, unrecorded(p, scope, v)), true
			}
		}
		return err
	})
	return all
}

// status returns what a volume's plugin reports about it; nil if it does not respond.
func (s *Store) status(ctx context.Context, v *record) map[string]any {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if p, err := s.cfg.Plugins.Find(v.Driver); err == nil {
		if found, err := p.GetVolume(ctx, v.Name); err == nil {
			return found.Status
		}
	}
	return nil
}

// removeInPlugin deletes a volume of a plugin. With force, it drops the record even if the plugin is gone or refuses.
func (s *Store) removeInPlugin(ctx context.Context, v *record, force bool) error {
	err := s.await(ctx, v.Name, func(ctx context.Context) error {
		s.mu.Lock()
		users := s.users(v.Name)
		s.mu.Unlock()
		if len(users) > 0 {
			return model.Errorf(model.Conflict, "volume is in use - %v", users)
		}
		if err := s.unmountFrom(ctx, v); err != nil && !force {
			return err
		}
		p, err := s.cfg.Plugins.Find(v.Driver)
		if err == nil {
			err = p.RemoveVolume(ctx, v.Name)
		}
		switch {
		case err == nil:
		case !force:
			return fmt.Errorf("%w; `docker volume rm --force` makes this node forget the volume", err)
		case model.KindOf(err) == model.Unavailable: // the plugin may be back soon
			return err
		default:
			s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "volume is forgotten, but its plugin has not deleted it", slog.String("volume", v.Name),
				slog.Any("error", err))
		}
		return s.forget(v)
	})
	if err != nil {
		return fmt.Errorf("remove %s: %w", v.Name, err)
	}
	return nil
}

// forget drops the record of a volume of a plugin. It deletes no directory with content, which could be the plugin's.
func (s *Store) forget(v *record) error {
	if err := s.cfg.Records.Delete(v.Name); err != nil {
		return err
	}
	for _, path := range []string{s.mountIDPath(v.Name), s.data(v.Name), s.dir(v.Name)} {
		_ = os.Remove(path) // they may not exist
	}
	s.mu.Lock()
	delete(s.all, v.Name)
	s.mu.Unlock()
	s.publishOf(events.ActionDestroy, v)
	return nil
}

// OfPlugin returns the names of the recorded volumes of a plugin, sorted: all, or those that are mounted or being mounted.
func (s *Store) OfPlugin(name string, mounted bool) []string {
	s.mu.Lock()
	var names []string
	for _, v := range s.all {
		if v.Driver != "" && plugin.SameName(v.Driver, name) {
			names = append(names, v.Name)
		}
	}
	s.mu.Unlock()
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return mounted && s.mountID(name) == "" })
}
