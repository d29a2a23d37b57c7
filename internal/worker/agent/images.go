package agent

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"strconv"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/copies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// imagePart is the chunk size for transferring image files, in bytes.
const imagePart = 256 << 10

// TakeImage copies an image from other nodes; ref must include a digest. With onlyKept, it returns NotFound unless
// the swarm stores the image itself. progress may be nil.
func (a *Agent) TakeImage(ctx context.Context, ref string, onlyKept bool, progress func(runtime.Progress)) error {
	image := copies.Digest(ref)
	return a.cfg.Engine.TakeImage(ctx, ref, func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
		d, r, err := a.openImage(ctx, &skepv1.OpenImageFileRequest{Image: image, File: file, Offset: offset, OnlyKept: onlyKept})
		if err == nil && progress != nil {
			r = &countingFile{r, runtime.Progress{ID: file, Current: offset, Total: d.Size}, progress}
		}
		return d, r, err
	})
}

// NeededImages returns those of the image digests that the swarm's services need on this node.
func (a *Agent) NeededImages(ctx context.Context, digests []string) ([]string, error) {
	a.mu.Lock()
	conn := a.conn
	a.mu.Unlock()
	if conn == nil {
		return nil, model.Errorf(model.Unavailable, "no manager can be reached")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := skepv1.NewImagesClient(conn).Needed(ctx, &skepv1.NeededImagesRequest{Digests: digests})
	if status.Code(err) == codes.Unimplemented { // managers without image distribution
		return nil, nil
	}
	return resp.GetDigests(), wire.FromStatus(err)
}

// openImage asks the swarm for a file of an image.
func (a *Agent) openImage(ctx context.Context, req *skepv1.OpenImageFileRequest) (d ocispec.Descriptor, _ io.ReadCloser, err error) {
	a.mu.Lock()
	conn := a.conn
	a.mu.Unlock()
	if conn == nil {
		return d, nil, model.Errorf(model.Unavailable, "no manager can be reached to request the image")
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := skepv1.NewImagesClient(conn).Open(ctx, req)
	var head *skepv1.ImageFilePart
	if err == nil {
		head, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return d, nil, wire.FromStatus(err)
	}
	d.MediaType, d.Size = head.GetMediaType(), head.GetSize()
	return d, &fileStream{next: stream.Recv, cancel: cancel}, nil
}

// fileStream reads the parts of a file.
type fileStream struct {
	next   func() (*skepv1.ImageFilePart, error)
	cancel context.CancelFunc
	rest   []byte
}

func (f *fileStream) Read(p []byte) (int, error) {
	for len(f.rest) == 0 {
		part, err := f.next()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, wire.FromStatus(err)
		}
		f.rest = part.GetData()
	}
	n := copy(p, f.rest)
	f.rest = f.rest[n:]
	return n, nil
}

func (f *fileStream) Close() error {
	f.cancel()
	return nil
}

// withOwn returns the tunnel handlers in others plus the agent's own.
func (a *Agent) withOwn(others map[string]tunnel.Handler) map[string]tunnel.Handler {
	all := maps.Clone(others)
	if all == nil {
		all = map[string]tunnel.Handler{}
	}
	all[copies.Handler], all[logflow.Handler], all[volumecall.Handler] = a.serveImages, a.serveLogs, a.serveVolumes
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
	if err := send(&skepv1.ImageFilePart{MediaType: d.MediaType, Size: d.Size}); err != nil {
		return err
	}
	for buf := make([]byte, imagePart); ; {
		n, err := io.ReadFull(r, buf)
		if n > 0 {
			if err := send(&skepv1.ImageFilePart{Data: buf[:n]}); err != nil {
				return err
			}
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil
		case err != nil:
			a.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot read an image file requested by another node", slog.Any("error", err))
			return err
		}
	}
}
