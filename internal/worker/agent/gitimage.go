package agent

import (
	"context"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// GitImage provides model.GitImage, as gitimage.Provider does.
type GitImage interface {
	Label() string
	Mounts() ([]mount.Mount, error)
	Load(ctx context.Context) error
}

// usesGitImage reports whether a container gets its image from this node.
func (w *worker) usesGitImage(spec *api.ContainerSpec) bool {
	return spec.GetImage() == model.GitImage && w.cfg.GitImage != nil
}

// addGitPrograms mounts the programs of model.GitImage.
func (w *worker) addGitPrograms(host *container.HostConfig, spec *api.ContainerSpec) error {
	if !w.usesGitImage(spec) {
		return nil
	}
	mounts, err := w.cfg.GitImage.Mounts()
	host.Mounts = append(host.Mounts, mounts...)
	return err
}
