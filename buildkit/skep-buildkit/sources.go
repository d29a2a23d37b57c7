package main

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/labels"
)

// keptSources is a content store that leaves the recorded source of the node's images alone. BuildKit records a
// registry for every base image, also for one that was built or loaded here, and the daemon would then take it for
// pulled and no longer copy it to other nodes.
type keptSources struct {
	content.Store

	images images.Store
}

// Update implements content.Store.
func (s keptSources) Update(ctx context.Context, info content.Info, paths ...string) (content.Info, error) {
	isSource := func(path string) bool { return strings.HasPrefix(path, "labels."+labels.LabelDistributionSource) }
	if !slices.ContainsFunc(paths, isSource) {
		return s.Store.Update(ctx, info, paths...)
	}
	named, err := s.images.List(ctx, "target.digest=="+info.Digest.String())
	if err != nil {
		return content.Info{}, err
	}
	if len(named) > 0 {
		paths = slices.DeleteFunc(slices.Clone(paths), isSource)
		if len(paths) == 0 {
			return s.Info(ctx, info.Digest) // no paths would mean all
		}
	}
	return s.Store.Update(ctx, info, paths...)
}
