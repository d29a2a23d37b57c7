package agent

import (
	"bufio"
	"context"
	"io"
	"maps"
	"strconv"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/layers"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TakeImage copies an image from other nodes; ref must include a digest. With onlyKept, it returns NotFound unless
// the swarm stores the image itself. progress may be nil.
func (a *Agent) TakeImage(ctx context.Context, ref string, onlyKept bool, progress func(runtime.Progress)) error {
	image := imagecopies.Digest(ref)
	from := func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
		return a.openImage(ctx, &skepv1.OpenImageFileRequest{Image: image, File: file, Offset: offset, OnlyKept: onlyKept})
	}
	return a.fetchLayers(ctx, image, func(via runtime.LayerSource) error {
		return a.cfg.Engine.TakeImage(ctx, ref, from, counting(via, progress))
	})
}

// PullImage makes an image available as for a task of a service.
func (a *Agent) PullImage(ctx context.Context, service string, spec *api.ContainerSpec) error {
	if _, err := a.imagesClient(); err != nil { // an agent that has a session also has its worker
		return err
	}
	return a.worker.pulls.pull(ctx, stackname.Shortest(service), a.worker.puller, spec, nil, a.cfg.Log)
}

// imagesClient returns a client of the leader over the current session's connection.
func (a *Agent) imagesClient() (skepv1.ImagesClient, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conn == nil {
		return nil, model.Errorf(model.Unavailable, "no manager can be reached")
	}
	return skepv1.NewImagesClient(a.conn), nil
}

// NeededImages returns those of the image digests that the swarm's services need on this node.
func (a *Agent) NeededImages(ctx context.Context, digests []string) ([]string, error) {
	leader, err := a.imagesClient()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := leader.Needed(ctx, &skepv1.NeededImagesRequest{Digests: digests})
	if status.Code(err) == codes.Unimplemented { // managers without image distribution
		return nil, nil
	}
	return resp.GetDigests(), wire.FromStatus(err)
}

// ReferencedImages returns those of some digests and tags that the swarm refers to.
func (a *Agent) ReferencedImages(ctx context.Context, names []string) ([]string, error) {
	leader, err := a.imagesClient()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := leader.Needed(ctx, &skepv1.NeededImagesRequest{Digests: names, Referenced: true})
	if err == nil && !resp.GetReferenced() || status.Code(err) == codes.Unimplemented {
		return nil, model.Errorf(model.Unimplemented, "the leader runs Docker Engine or an outdated Skep, and does not say which images it needs")
	}
	return resp.GetDigests(), wire.FromStatus(err)
}

// openImage asks the swarm for a file of an image.
func (a *Agent) openImage(ctx context.Context, req *skepv1.OpenImageFileRequest) (d ocispec.Descriptor, _ io.ReadCloser, err error) {
	leader, err := a.imagesClient()
	if err != nil {
		return d, nil, model.Errorf(model.Unavailable, "no manager can be reached to request the image")
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := leader.Open(ctx, req)
	if err != nil {
		cancel()
		return d, nil, wire.FromStream(err)
	}
	return layers.Receive(stream.Recv, cancel)
}

// withOwn returns the tunnel handlers in others plus the agent's own.
func (a *Agent) withOwn(others map[string]tunnel.Handler) map[string]tunnel.Handler {
	all := maps.Clone(others)
	if all == nil {
		all = map[string]tunnel.Handler{}
	}
	all[imagecopies.Handler], all[logflow.Handler], all[volumecall.Handler] = a.serveImages, a.serveLogs, a.serveVolumes
	return all
}

// ownImage describes an image that was built or loaded on this node. It returns NotFound for pulled images, for
// which the registry is authoritative.
func (a *Agent) ownImage(ctx context.Context, name string) (*skepv1.FoundImage, error) {
	found, pulled, err := a.cfg.Engine.LocalImage(ctx, name)
	if err != nil {
		return nil, err
	}
	if pulled {
		return nil, model.Errorf(model.NotFound, "image %s is from a registry", name)
	}
	d := found.Descriptor
	out := &skepv1.FoundImage{
		Digest: d.Digest.String(), MediaType: d.MediaType, Size: d.Size, Content: d.Annotations[runtime.ContentAnnotation],
		Volumes: runtime.DeclaredVolumes(found),
	}
	out.NamedAt, _ = strconv.ParseInt(d.Annotations[runtime.NamedAnnotation], 10, 64) // 0 is unknown
	if len(found.Platforms) > 0 {
		out.Platform = platforms.FormatAll(found.Platforms[0])
	}
	return out, nil
}

// serveImages serves one ImageCall from a manager.
func (a *Agent) serveImages(ctx context.Context, conn *tunnel.Conn) error {
	call := new(skepv1.ImageCall)
	if err := protodelim.UnmarshalFrom(bufio.NewReader(conn), call); err != nil {
		return model.Wrap(model.Invalid, err, "receive image requests")
	}
	send := func(part *skepv1.ImageFilePart) error {
		_, err := protodelim.MarshalTo(conn, part)
		return err
	}
	switch {
	case call.GetOffer() != nil:
		return a.offerLayer(ctx, call.GetOffer(), func() error { return send(new(skepv1.ImageFilePart)) })
	case call.GetTake() != "":
		if err := a.TakeImage(ctx, call.GetTake(), true, nil); err != nil {
			return err
		}
		return send(new(skepv1.ImageFilePart))
	case call.GetPin() != "":
		if err := a.cfg.Engine.PinImage(ctx, call.GetPin()); err != nil {
			return err
		}
		return send(new(skepv1.ImageFilePart))
	case call.GetFind() != "":
		found, err := a.ownImage(ctx, call.GetFind())
		if err != nil {
			return err
		}
		return send(&skepv1.ImageFilePart{Found: found})
	}
	d, r, err := a.cfg.Engine.ImageFile(ctx, call.GetOpen().GetImage(), call.GetOpen().GetFile(), call.GetOpen().GetOffset())
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // only read from
	return layers.Send(ctx, d, r, send)
}
