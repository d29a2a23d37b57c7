package agent

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/logins"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/platform/keyed"
	"github.com/skep-dev/skep/worker/runtime"
)

// Puller is the part of an engine that gets images.
type Puller interface {
	Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error
	InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error)
}

// offlinePull bounds how long a registry may take to answer for an image that is here already, or that
// another node may have. The download that may follow takes as long as it takes.
const offlinePull = 15 * time.Second

// pullsAtOnce bounds the images that are asked for at one time.
const pullsAtOnce = 8

// pulls gets the images of a node's tasks. It remembers what could not be got: the next task of a
// slot wants the same image, a few seconds later.
type pulls struct {
	slots chan struct{} // one for each image that is asked for; others wait
	// swarm gets an image from other nodes, or only if the swarm keeps it. Nil if there are none.
	swarm func(ctx context.Context, ref string, onlyKept bool, progress func(runtime.Progress)) error

	failures

	busy keyed.Locks // the pinned images that are being fetched
}

func newPulls() *pulls {
	return &pulls{slots: make(chan struct{}, pullsAtOnce)}
}

// pull makes a task's image available. A reference with digest is fetched only if it is
// not here, once for all tasks that wait for it. A tag is looked up each time, and the local image serves
// if no registry answers; if there is none, the failure of the pull is the error.
// copied, which may be nil, gets the progress of a copy from another node.
func (p *pulls) pull(ctx context.Context, engine Puller, spec *api.ContainerSpec, copied func(runtime.Progress), log *slog.Logger) error {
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
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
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
		image := model.MountedImage(m)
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

// has reports whether an image is here.
func has(ctx context.Context, engine Puller, ref string) (bool, error) {
	_, err := engine.InspectImage(ctx, ref)
	if model.KindOf(err) == model.NotFound {
		return false, nil
	}
	return err == nil, err
}

// fromAnywhere fetches an image that is pinned by its digest, so that it does not matter who gives it. What
// the swarm keeps is in no registry, as far as anybody knows. For all other images the registry comes
// first, and a node that has the image serves if the registry fails or does not answer.
func (p *pulls) fromAnywhere(ctx context.Context, engine Puller, spec *api.ContainerSpec, copied func(runtime.Progress), log *slog.Logger) error {
	ref, key := spec.GetImage(), pullKey(spec)
	kept := p.swarm(ctx, ref, true, copied)
	switch model.KindOf(kept) {
	case model.Unavailable: // it is kept, but not to be had: somebody may have pushed it meanwhile
	case model.NotFound, model.Unimplemented, model.Denied:
		kept = nil // it is not kept, or by managers that do not keep any
	default: // nil, or the copying failed
		return kept
	}
	failure := p.tooEarly(key)
	if failure == nil {
		_, err := ask(ctx, engine, spec)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if kept != nil || !errors.Is(err, errSilent) {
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
		log.Info("image copied from another node, as its registry does not give it", slog.String("image", ref), slog.Any("registry", failure))
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case failure != nil:
		return failure
	}
	return p.fromRegistry(ctx, engine, spec) // it is slow, and nobody else has the image
}

// fromRegistry fetches an image, unless that failed a moment ago.
func (p *pulls) fromRegistry(ctx context.Context, engine Puller, spec *api.ContainerSpec) error {
	key := pullKey(spec)
	if err := p.tooEarly(key); err != nil {
		return err
	}
	err := engine.Pull(ctx, spec.GetImage(), "", decodeAuth(spec.GetPullOptions().GetRegistryAuth()), nil)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err = pullError(spec.GetImage(), err)
	p.note(key, err)
	return err
}

// pullKey is what a failure is remembered by: with other credentials an image may be there.
func pullKey(spec *api.ContainerSpec) string {
	return spec.GetImage() + " " + spec.GetPullOptions().GetRegistryAuth()
}

// refresh looks whether a tag means another image by now. Once the registry has answered, the image
// that it has is the one asked for: a download that fails is an error.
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
	log.Debug("image not refreshed, the local one serves", slog.String("image", spec.GetImage()), slog.Any("error", err))
	return nil
}

// errSilent is the error of a registry that did not answer in time.
var errSilent = model.Errorf(model.Unavailable, "the registry does not answer")

// ask fetches an image from a registry that may be silent for a while only. answered tells whether it had
// begun to send.
func ask(ctx context.Context, engine Puller, spec *api.ContainerSpec) (answered bool, err error) {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(offlinePull, cancel)
	defer silence.Stop()
	err = engine.Pull(call, spec.GetImage(), "", decodeAuth(spec.GetPullOptions().GetRegistryAuth()), func(runtime.Progress) {
		if !answered { // calls follow one another
			answered = silence.Stop()
		}
	})
	if err != nil && call.Err() != nil && ctx.Err() == nil {
		err = errSilent
	}
	return answered, err
}

// pullError says why an image cannot be got. The reason comes first: clients show the beginning.
// Most are final, whatever they were: the next task of the slot tries again, as the restart policy
// says, and an update sees that this one failed. A registry that limits requests is waited for.
func pullError(ref string, err error) error {
	if err == nil {
		return nil
	}
	reason, kind := "cannot pull", model.Internal
	switch model.KindOf(err) { //nolint:exhaustive // the others have no words of their own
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
	return &model.Error{Kind: kind, Text: reason + ": " + ref + ": " + err.Error()}
}

// decodeAuth reads a registry credential; what cannot be read means anonymous.
func decodeAuth(text string) *registry.AuthConfig {
	if text == "" {
		return nil
	}
	data, err := base64.URLEncoding.DecodeString(text)
	if err != nil {
		if data, err = base64.StdEncoding.DecodeString(text); err != nil {
			return nil
		}
	}
	auth := new(registry.AuthConfig)
	if json.Unmarshal(data, auth) != nil {
		return nil
	}
	return auth
}

// fileMode turns Go's file mode bits, as the wire has them, into an [os.FileMode].
func fileMode(bits uint32) os.FileMode { return os.FileMode(bits) }
