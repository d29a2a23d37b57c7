package userns

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/mount"
)

// Probe returns why containers cannot have user namespaces on this host, or nil if they can. data is a directory on the
// file system of the images, and stages is the parent directory for NewStage.
func Probe(data, stages string) (err error) {
	m := Mapping{UID: defaultFirst, GID: defaultFirst, Size: rangeSize}
	if !m.CanResolve(filepath.Join(stages, "stage")) {
		return fmt.Errorf("not all users can search the directories above %s: run chmod o+x on them", stages)
	}
	ns, err := New(m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ns.Close()) }()
	dir := filepath.Join(data, "userns-probe")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	overlay := mount.Mount{Type: "overlay", Source: "overlay"}
	for _, name := range []string{"lowerdir", "upperdir", "workdir"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			return err
		}
		overlay.Options = append(overlay.Options, name+"="+filepath.Join(dir, name))
	}
	stage, err := NewStage(stages, m, ns)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stage.Close()) }()
	root, err := stage.Layers(overlay)
	if err != nil {
		return fmt.Errorf("%s: %w", data, err)
	}
	return m.AsRoot(func() error { return os.Mkdir(filepath.Join(root, "written"), 0o700) })
}
