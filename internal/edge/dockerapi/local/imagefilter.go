package local

import (
	"context"
	"path"
	"slices"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/image"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// imageSelector reports whether an image passes the filters, and removes its names that do not match.
type imageSelector func(ctx context.Context, i *image.Summary) (bool, error)

// newImageSelector builds the selector for the filters of an image list request.
func (a *API) newImageSelector(ctx context.Context, f httpapi.Filters) (imageSelector, error) {
	dangling, err := f.Bool("dangling", false)
	if err != nil {
		return nil, err
	}
	var until time.Time // the earliest of several
	for _, text := range f["until"] {
		t, err := httpapi.Until(text, time.Now())
		if err != nil {
			return nil, err
		}
		if until.IsZero() || t.Before(until) {
			until = t
		}
	}
	before, err := a.imageDate(ctx, f["before"])
	if err != nil {
		return nil, err
	}
	since, err := a.imageDate(ctx, f["since"])
	if err != nil {
		return nil, err
	}
	for _, p := range f["reference"] {
		if _, err := path.Match(p, ""); err != nil {
			return nil, model.Errorf(model.Invalid, "invalid filter 'reference=%s'", p)
		}
	}
	return func(ctx context.Context, i *image.Summary) (bool, error) {
		switch {
		case f.Has("dangling") && len(i.RepoTags) > 0 == dangling,
			!f.Labels("label", i.Labels),
			f.Has("label!") && f.Labels("label!", i.Labels),
			f.Has("reference") && !onlyNamed(i, f["reference"]):
			return false, nil
		}
		if !before.IsZero() || !since.IsZero() {
			made, err := a.imageDate(ctx, []string{i.ID})
			if model.KindOf(err) == model.NotFound { // removed in the meantime
				return false, nil
			}
			if err != nil || !before.IsZero() && !made.Before(before) || !since.IsZero() && !made.After(since) {
				return false, err
			}
		}
		if until.IsZero() {
			return true, nil
		}
		named, err := a.named(ctx, i)
		return err == nil && named.Before(until), err
	}, nil
}

// imageDate returns the creation time of the first image in refs, or zero if refs is empty or the time is unknown.
func (a *API) imageDate(ctx context.Context, refs []string) (time.Time, error) {
	if len(refs) == 0 {
		return time.Time{}, nil
	}
	i, err := a.engine.InspectImage(ctx, refs[0])
	if err != nil {
		return time.Time{}, err
	}
	t, err := time.Parse(time.RFC3339Nano, i.Created)
	if err != nil {
		return time.Time{}, nil //nolint:nilerr // an image without a date bounds nothing
	}
	return t, nil
}

// named returns when an image was last tagged on this node. An old image that was pulled a minute ago
// counts as new, so that a cleanup by age does not remove it.
func (a *API) named(ctx context.Context, i *image.Summary) (time.Time, error) {
	full, err := a.engine.InspectImage(ctx, i.ID)
	if model.KindOf(err) == model.NotFound {
		return time.Now(), nil // removed in the meantime
	}
	if err != nil {
		return time.Time{}, err
	}
	if t := full.Metadata.LastTagTime; !t.IsZero() {
		return t, nil
	}
	return time.Unix(i.Created, 0), nil
}

// onlyNamed keeps only the image's names that match one of the shell patterns, and reports whether any remain.
// Scripts remove the names that are listed, so others must not appear.
func onlyNamed(i *image.Summary, patterns []string) bool {
	repos := map[string]bool{}
	i.RepoTags = slices.DeleteFunc(slices.Clone(i.RepoTags), func(tag string) bool {
		if !referenceMatches(patterns, tag) {
			return true
		}
		repos[imagecopies.WithoutTag(tag)] = true
		return false
	})
	i.RepoDigests = slices.DeleteFunc(slices.Clone(i.RepoDigests), func(digest string) bool {
		return !repos[imagecopies.WithoutTag(digest)] && !referenceMatches(patterns, digest)
	})
	return len(i.RepoTags)+len(i.RepoDigests) > 0
}

// referenceMatches reports whether a name, whole or without its tag, matches one of the shell patterns. Docker Hub may
// be left out or not: docker.io/library/alpine is alpine.
func referenceMatches(patterns []string, name string) bool {
	names := []string{name, imagecopies.WithoutTag(name)}
	if full, err := reference.ParseNormalizedNamed(name); err == nil {
		names = append(names, full.String(), full.Name())
	}
	return slices.ContainsFunc(patterns, func(p string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			ok, err := path.Match(p, name)
			return err == nil && ok
		})
	})
}
