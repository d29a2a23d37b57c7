package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

var _ runtime.ImageMaker = (*Engine)(nil)

// Commit implements runtime.ImageMaker.
func (e *Engine) Commit(ctx context.Context, ref string, pause bool, img runtime.NewImage) (_ string, err error) {
	if err := e.boot.await(ctx); err != nil {
		return "", err
	}
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	s := e.view(c)
	if s.locked {
		return "", errLockedContainer(c.id)
	}
	m, err := made(img, s.Config)
	if err != nil {
		return "", err
	}
	m.CreatedBy = strings.Join(docker.Argv(s.Config), " ")
	m.Base, err = e.images.Resolve(ctx, s.ImageID)
	if err != nil {
		return "", fmt.Errorf("find the image of the container: %w", err)
	}
	if pause && s.Status == container.StateRunning {
		switch perr := e.Pause(ctx, c.id); {
		case perr == nil:
			defer func() {
				if uerr := e.Unpause(context.WithoutCancel(ctx), c.id); uerr != nil && !gone(uerr) { // it may have been killed
					err = errors.Join(err, uerr)
				}
			}()
		case !gone(perr): // it has ended meanwhile
			return "", perr
		}
	}
	id, err := e.images.Commit(ctx, c.id, m)
	if err != nil {
		return "", err
	}
	e.emit(c, events.ActionCommit, "comment", img.Comment, "imageID", id, "imageRef", img.Name)
	return id, nil
}

// ImportImage implements runtime.ImageMaker.
func (e *Engine) ImportImage(ctx context.Context, archive io.Reader, img runtime.NewImage) (string, error) {
	if err := e.boot.await(ctx); err != nil {
		return "", err
	}
	m, err := made(img, &container.Config{})
	if err != nil {
		return "", err
	}
	return e.images.Import(ctx, archive, m)
}

// made describes an image that is made of a container with a configuration.
func made(img runtime.NewImage, of *container.Config) (images.Made, error) {
	m := images.Made{Platform: img.Platform, Author: img.Author, Comment: img.Comment}
	var err error
	m.Name, err = images.CheckName(img.Name)
	if err != nil {
		return m, err
	}
	cfg := *of
	if img.Config != nil {
		cfg = *img.Config
	}
	if err := docker.Change(&cfg, img.Changes); err != nil {
		return m, err
	}
	below := docker.ImageConfig(of)
	m.Config = docker.ImageConfig(docker.Merge(&cfg, &below))
	return m, nil
}
