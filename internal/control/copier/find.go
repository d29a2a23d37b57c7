package copier

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

const (
	// findTimeout is the timeout for looking up an image by name. It is short because service creation waits for it.
	findTimeout = 3 * time.Second
	// findAtOnce is how many nodes are asked at a time.
	findAtOnce = 64
)

// Find implements skepv1.ImagesServer. It queries all nodes that are up, since locally built images are not
// recorded in the state. It fails if different images share the name, unless the newest is requested.
func (c *Copier) Find(ctx context.Context, req *skepv1.FindImageRequest) (*skepv1.FindImageResponse, error) {
	s := c.cfg.State.View()
	hosts := map[string][]string{} // by digest
	contents := map[string]bool{}
	var (
		mu    sync.Mutex
		found *skepv1.FindImageResponse
		all   sync.WaitGroup
		slots = make(chan struct{}, findAtOnce)
	)
	find := c.find
	if req.GetAnyCopy() {
		find = c.findCopy
	}
	ask, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	for n := range s.Nodes() {
		if !imagecopies.Up(n) || !imagespec.TakesImages(n.GetDescription()) {
			continue
		}
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			image, err := find(ask, n.GetId(), req.GetName())
			if err != nil { // no such image, unreachable, or the call is not supported
				return
			}
			mu.Lock()
			defer mu.Unlock()
			hosts[image.GetDigest()] = append(hosts[image.GetDigest()], n.GetDescription().GetHostname())
			contents[image.GetContent()] = true
			if found == nil ||
				cmp.Or(cmp.Compare(found.GetImage().GetNamedAt(), image.GetNamedAt()), cmp.Compare(n.GetId(), found.GetNodeId())) < 0 {
				found = &skepv1.FindImageResponse{Image: image, NodeId: n.GetId()}
			}
		})
	}
	all.Wait()
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case found == nil:
		return nil, model.Errorf(model.NotFound, "No such image: %s", req.GetName())
	case len(hosts) > 1 && !req.GetNewest() && (len(contents) > 1 || contents[""]):
		var names []string
		for _, list := range hosts {
			names = append(names, slices.Min(list))
		}
		slices.Sort(names)
		return nil, model.Errorf(model.Precondition,
			"the nodes %s have different images called %s: give the intended one a unique name with `docker tag`, or push it to a registry",
			strings.Join(names, ", "), req.GetName())
	}
	return found, nil
}

// find asks a node for an image by its name.
func (c *Copier) find(ctx context.Context, nodeID, name string) (*skepv1.FoundImage, error) {
	var image *skepv1.FoundImage
	err := c.call(ctx, nodeID, &skepv1.ImageCall{Find: name}, func(part *skepv1.ImageFilePart) error {
		image = part.GetFound()
		return nil
	})
	if err == nil && image == nil {
		err = io.ErrUnexpectedEOF
	}
	return image, err
}

// findCopy asks a node whether it has all of an image, wherever it got it from. A node checks that before it
// describes the image's top-level file.
func (c *Copier) findCopy(ctx context.Context, nodeID, ref string) (*skepv1.FoundImage, error) {
	digest := imagecopies.Digest(ref)
	var image *skepv1.FoundImage
	_, err := c.relay(ctx, nodeID, &skepv1.OpenImageFileRequest{Image: digest, File: digest}, func(part *skepv1.ImageFilePart) error {
		if image == nil {
			image = &skepv1.FoundImage{Digest: digest, MediaType: part.GetMediaType(), Size: part.GetSize()}
		}
		return nil
	})
	return image, err
}

// pin asks a node to keep an image even if its tag moves to another image.
func (c *Copier) pin(ctx context.Context, nodeID, ref string) error {
	kept := false
	err := c.call(ctx, nodeID, &skepv1.ImageCall{Pin: ref}, func(*skepv1.ImageFilePart) error {
		kept = true
		return nil
	})
	if err == nil && !kept {
		err = io.ErrUnexpectedEOF
	}
	return err
}
