package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/volumebackup"
)

const (
	// testTimeout bounds the command of a restore test.
	testTimeout = time.Hour
	// testDir is where that command finds the backup.
	testDir = "/backup"
)

// testBackup restores a backup to scratch space, and runs the service's test on it.
func (a *Agent) testBackup(ctx context.Context, c *volumebackup.Call, call *skepv1.VolumeCall) error {
	config, err := backups.ParseConfig(call.GetBackup().GetLabels())
	if err != nil {
		return err
	}
	dir, err := c.Unpack(ctx, call.GetSnapshot(), a.unpacking.Add(call.GetBytes()))
	a.unpacking.Add(-call.GetBytes())
	if err != nil || config.Test == nil {
		return err
	}
	if err := a.runTest(ctx, call, config.Test[0], dir); err != nil {
		return model.Errorf(model.Precondition, "%w", err) // the kind Internal would make the leader suspect the repository
	}
	return nil
}

// runTest runs the command of a restore test on the files in dir.
func (a *Agent) runTest(ctx context.Context, call *skepv1.VolumeCall, command containeropt.Hook, dir string) error {
	task, err := a.pullFor(ctx, call)
	if err != nil {
		return err
	}
	opts, err := a.worker.testContainer(task, command, dir)
	if err != nil {
		return err
	}
	opts.Config.Image = imageOf(ctx, a.cfg.Engine, task)
	opts.Name = "skep-restore-test-" + volumes.SlotName(call.GetBackup().GetSlot())
	ctx, cancel := context.WithTimeoutCause(ctx, testTimeout, fmt.Errorf("the test command has not ended within %s", testTimeout))
	defer cancel()
	return runOnce(ctx, a.cfg.Engine, opts)
}

// testContainer returns a container that is confined like that of a task. It has no network, secrets or configs, and the
// files in dir in place of the task's mounts.
func (w *worker) testContainer(original *api.Task, command containeropt.Hook, dir string) (*runtime.CreateOptions, error) {
	task := model.Clone(original)
	spec := task.GetSpec().GetContainer()
	if spec == nil {
		return nil, model.Errorf(model.Invalid, "the task has no container")
	}
	mounted := volumes.Mounted(task, w.templateNode())
	task.Networks, task.Endpoint, task.LogDriver, spec.Secrets, spec.Configs = nil, nil, &api.Driver{Name: "json-file"}, nil, nil
	spec.Command, spec.Args, spec.Tty, spec.Env = command.Command[:1], command.Command[1:], false, append(spec.Env, command.Environment...)
	spec.User, spec.Dir = cmp.Or(command.User, spec.GetUser()), cmp.Or(command.WorkingDir, spec.GetDir())
	spec.Healthcheck = &api.HealthConfig{Test: []string{"NONE"}}
	mounts := spec.GetMounts()
	spec.Mounts = slices.DeleteFunc(slices.Clone(mounts), func(m *api.Mount) bool { return m.GetType() != api.Mount_TMPFS })
	maps.DeleteFunc(task.GetServiceAnnotations().GetLabels(), func(key, _ string) bool {
		return strings.HasPrefix(key, apigrant.Label) || key == containeropt.OptionLabel("mac-address") || key == secretenv.Label
	})
	opts, err := w.convert(task)
	if err != nil {
		return nil, err
	}
	opts.Config.Labels, opts.HostConfig.NetworkMode, opts.Networking, opts.Relabel = nil, "none", nil, map[string]string{}
	bind := func(source, target string) {
		if info, err := os.Lstat(source); err == nil && (info.IsDir() || info.Mode().IsRegular()) {
			opts.HostConfig.Mounts = append(opts.HostConfig.Mounts, mount.Mount{Type: mount.TypeBind, Source: source, Target: target})
			opts.Relabel[filepath.Clean(target)] = "z"
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, "dump", "_data")); errors.Is(err, syscall.ENOTDIR) { // a file, not a volume of that name
		bind(dir, testDir)
	}
	for _, v := range mounted {
		data := filepath.Join(dir, v.GetName(), "_data")
		if info, err := os.Lstat(filepath.Dir(data)); err != nil || !info.IsDir() { // a link could lead anywhere
			continue
		}
		bind(data, testDir+"/"+v.GetName())
		for _, m := range mounts {
			if m.GetType() == api.Mount_VOLUME && m.GetSource() == v.GetSource() {
				bind(below(data, m.GetVolumeOptions().GetSubpath()), m.GetTarget())
			}
		}
	}
	for _, m := range mounts {
		if m.GetType() == api.Mount_BIND {
			bind(restoredDirectory(dir, m.GetSource()), m.GetTarget())
		}
	}
	opts.Digest, err = signatures.Check(original)
	if err != nil {
		return nil, err
	}
	opts.OnRoot, err = (&managed{w: w}).rootRule(task)
	return opts, err
}

// restoredDirectory returns where a backup in dir has a directory of the node; "" if it has none, or if a link leads
// there.
func restoredDirectory(dir, source string) string {
	root, err := filepath.EvalSymlinks(dir)
	data := filepath.Join(root, backups.EntryOf(filepath.Clean(source)), "_data")
	if resolved, _ := filepath.EvalSymlinks(data); err != nil || resolved != data { // "" if it is missing
		return ""
	}
	return data
}

// below resolves the subpath of a mount in a restored volume. It returns "" if that is missing, or if a link leads out
// of the volume. No container uses the volume yet, so the result stays true.
func below(data, subpath string) string {
	parent, err := filepath.EvalSymlinks(filepath.Dir(data))
	if err != nil {
		return ""
	}
	root := filepath.Join(parent, filepath.Base(data))
	resolved, err := filepath.EvalSymlinks(filepath.Join(root, subpath))
	if err != nil || resolved != root && !strings.HasPrefix(resolved, root+"/") {
		return ""
	}
	return resolved
}

// runOnce runs a container to its end and removes it. It returns an error, with the last output, unless it exits with 0.
func runOnce(ctx context.Context, engine Engine, opts *runtime.CreateOptions) (err error) {
	remove := func() error {
		if err := engine.Remove(context.WithoutCancel(ctx), opts.Name, true, true); model.KindOf(err) != model.NotFound {
			return err
		}
		return nil
	}
	if err := remove(); err != nil { // left by a crash
		return err
	}
	id, _, err := engine.Create(ctx, *opts)
	if err != nil {
		return fmt.Errorf("create the container of the test: %w", err)
	}
	defer func() { err = errors.Join(err, remove()) }()
	if err := engine.Start(ctx, id); err != nil {
		return fmt.Errorf("start the container of the test: %w", err)
	}
	exit, err := engine.Wait(ctx, id, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case result := <-exit:
		if result.ExitCode == 0 || ctx.Err() != nil {
			return cmp.Or(context.Cause(ctx), result.Err)
		}
		out := new(tail)
		err := engine.Logs(ctx, id, runtime.LogOptions{Stdout: true, Stderr: true, Tail: 5}, func(line runtime.LogLine) error {
			_, err := out.Write(line.Data)
			return err
		})
		return errors.Join(exitError("the test command", result.ExitCode, lifecycle.Quote(out.String(), nil)), err)
	}
}
