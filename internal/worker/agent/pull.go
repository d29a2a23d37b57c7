package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Puller is the part of an engine that pulls images.
type Puller interface {
	Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error
	InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error)
}

// offlinePull is the timeout for a registry's first response when the image is already local or another node may
// have it. The download itself has no timeout.
const offlinePull = 15 * time.Second

// maxConcurrentPulls is the maximum number of concurrent pulls.
const maxConcurrentPulls = 8

// pulls fetches the images of a node's tasks. It tracks failures, because the slot's next task requests the same
// image a few seconds later.
type pulls struct {
	slots *keyed.Fair // limits concurrent pulls
	// swarm copies an image from other nodes, as Agent.TakeImage does. It may be nil.
	swarm func(ctx context.Context, ref string, onlyKept bool, progress func(runtime.Progress)) error

	failures

	busy keyed.Locks // the pinned images that are being fetched
}

func newPulls() *pulls {
	return &pulls{slots: keyed.NewFair(maxConcurrentPulls)}
}

// pull makes a task's image available. A reference with a digest is fetched only if missing, and once for all tasks
// that wait for it. A tag is resolved every time, falling back to the local image if the registry does not respond;
// without a local image, the pull error is returned. copied, which may be nil, receives the progress of a copy from
// another node. queue is the task's queueKey.
func (p *pulls) pull(
	ctx context.Context, queue string, engine Puller, spec *api.ContainerSpec, copied func(runtime.Progress), log *slog.Logger,
) error {
	ref := spec.GetImage()
	pinned := strings.Contains(ref, "@")
	here, err := has(ctx, engine, ref)
	if err != nil || here && pinned {
		return err
	}
	if pinned && p.swarm != nil {
		done, err := p.busy.Lock(ctx, ref)
		if err != nil {
			return err
		}
		defer done()
		if here, err := has(ctx, engine, ref); err != nil || here {
			return err
		}
	}
	release, err := p.slots.Acquire(ctx, queue)
	if err != nil {
		return err
	}
	defer release()
	switch {
	case here:
		return refresh(ctx, engine, spec, log)
	case pinned && p.swarm != nil:
		return p.fromAnywhere(ctx, engine, spec, copied, log)
	default:
		return p.fromRegistry(ctx, engine, spec)
	}
}

// imageSpecs returns a specification for each image that a container needs. Credentials are for the registry of the
// container's own image.
func imageSpecs(c *api.ContainerSpec) []*api.ContainerSpec {
	out := []*api.ContainerSpec{c}
	for _, m := range c.GetMounts() {
		image := imagespec.MountedImage(m)
		if image == "" {
			continue
		}
		one := &api.ContainerSpec{Image: image}
		if logins.Registry(image) == logins.Registry(c.GetImage()) {
			one.PullOptions = c.GetPullOptions()
		}
		out = append(out, one)
	}
	return out
}

// has reports whether an image is present locally.
func has(ctx context.Context, engine Puller, ref string) (bool, error) {
	_, err := engine.InspectImage(ctx, ref)
	if model.KindOf(err) == model.NotFound {
		return false, nil
	}
	return err == nil, err
}

// fromAnywhere fetches an image that is pinned by digest, so any source will do. Images that the swarm stores are
// assumed to be in no registry and are copied from other nodes. For other images it tries the registry first, and
// falls back to another node if the registry fails or times out.
func (p *pulls) fromAnywhere(
	ctx context.Context, engine Puller, spec *api.ContainerSpec, copied func(runtime.Progress), log *slog.Logger,
) error {
	ref, key := spec.GetImage(), pullKey(spec)
	kept := p.swarm(ctx, ref, true, copied)
	switch model.KindOf(kept) {
	case model.Unavailable: // stored but unavailable; it may have been pushed since
	case model.NotFound, model.Unimplemented, model.Denied:
		kept = nil // not stored, or the managers do not store images
	default: // nil, or the copying failed
		return kept
	}
	failure := p.backoffError(key)
	if failure == nil {
		_, err := ask(ctx, engine, spec)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if kept != nil || !errors.Is(err, errRegistryTimeout) {
			failure = pullError(ref, err)
			p.note(key, failure)
		}
	}
	if kept != nil {
		return kept
	}
	err := p.swarm(ctx, ref, false, copied)
	switch {
	case err == nil:
		log.Info("image copied from another node because its registry did not provide it", slog.String("image", ref),
			slog.Any("registry", failure))
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case failure != nil:
		return failure
	}
	return p.fromRegistry(ctx, engine, spec) // the registry is slow, but no other node has the image
}

// fromRegistry pulls an image, unless it is in backoff after a failure.
func (p *pulls) fromRegistry(ctx context.Context, engine Puller, spec *api.ContainerSpec) error {
	key := pullKey(spec)
	if err := p.backoffError(key); err != nil {
		return err
	}
	err := pullWithLogins(ctx, engine, spec, nil)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err = pullError(spec.GetImage(), err)
	p.note(key, err)
	return err
}

func pullWithLogins(ctx context.Context, engine Puller, spec *api.ContainerSpec, progress func(runtime.Progress)) error {
	return logins.Try(spec.GetPullOptions().GetRegistryAuth(), func(auth string) error {
		return engine.Pull(ctx, spec.GetImage(), "", logins.Decode(auth), progress)
	})
}

// pullKey returns the key for tracking pull failures. It includes the credentials, because others may succeed.
func pullKey(spec *api.ContainerSpec) string {
	return spec.GetImage() + " " + spec.GetPullOptions().GetRegistryAuth()
}

// refresh pulls a tag in case it now refers to a different image. Once the registry has responded, its image is
// authoritative, and a failed download is an error.
func refresh(ctx context.Context, engine Puller, spec *api.ContainerSpec, log *slog.Logger) error {
	answered, err := ask(ctx, engine, spec)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case answered:
		return pullError(spec.GetImage(), err)
	}
	log.Debug("image not refreshed, using the local copy", slog.String("image", spec.GetImage()), slog.Any("error", err))
	return nil
}

// errRegistryTimeout is the error of a registry that did not answer in time.
var errRegistryTimeout = model.Errorf(model.Unavailable, "the registry does not answer")

// ask pulls an image, with a timeout of offlinePull for the registry's first response. answered reports whether the
// registry had started to send.
func ask(ctx context.Context, engine Puller, spec *api.ContainerSpec) (answered bool, err error) {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(offlinePull, cancel)
	defer silence.Stop()
	err = pullWithLogins(call, engine, spec, func(runtime.Progress) {
		if !answered { // calls are sequential
			answered = silence.Stop()
		}
	})
	if err != nil && call.Err() != nil && ctx.Err() == nil {
		err = errRegistryTimeout
	}
	return answered, err
}

// pullError describes a failed pull, with the reason first because clients truncate messages. Most failures are
// fatal to the task, whatever their kind: the restart policy retries with the slot's next task, and an update detects
// the failure. Only rate limiting by the registry is retried.
func pullError(ref string, err error) error {
	if err == nil {
		return nil
	}
	reason, kind := "cannot pull", model.Internal
	switch model.KindOf(err) { //nolint:exhaustive // the others have no specific message
	case model.NotFound:
		reason = "No such image"
	case model.Denied:
		reason = "pull denied"
	case model.Unavailable:
		reason = "registry unreachable"
	case model.Exhausted:
		reason, kind = "registry limits pulls", model.Exhausted
	}
	if kind == model.Exhausted {
		return model.Wrap(kind, err, reason+": "+ref)
	}
	text := reason + ": " + ref + ": " + err.Error()
	if model.KindOf(err) == model.Denied {
		text += "; if the image is private, store a login with `skep registry login`"
	}
	return &model.Error{Kind: kind, Text: text}
}

// fileMode converts Go file mode bits, as sent on the wire, to an [os.FileMode].
func fileMode(bits uint32) os.FileMode { return os.FileMode(bits) }
