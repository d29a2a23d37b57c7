package images

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/image-spec/identity"
)

// InspectImage implements runtime.Images.
func (s *Store) InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error) {
	ctx = s.ns(ctx)
	n, err := s.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	cfg := n.Config.Config
	r := &image.InspectResponse{
		ID: n.ID, RepoTags: orEmpty(n.tags), RepoDigests: orEmpty(n.digests), Author: n.Config.Author,
		Config: &cfg, Architecture: n.Config.Architecture, Variant: n.Config.Variant, Os: n.Config.OS,
		OsVersion: n.Config.OSVersion, Size: s.size(ctx, n.Image),
		RootFS:   image.RootFS{Type: n.Config.RootFS.Type},
		Metadata: image.Metadata{LastTagTime: n.updated}, Descriptor: &n.target,
	}
	if n.Config.Created != nil {
		r.Created = n.Config.Created.UTC().Format(time.RFC3339Nano)
	}
	for _, d := range n.Config.RootFS.DiffIDs {
		r.RootFS.Layers = append(r.RootFS.Layers, d.String())
	}
	for _, h := range slices.Backward(n.Config.History) {
		r.Comment = h.Comment
		break
	}
	return r, nil
}

func orEmpty(s []string) []string {
	if s == nil {
		return []string{}
	}
	return s
}

// ListImages implements runtime.Images.
func (s *Store) ListImages(ctx context.Context) ([]image.Summary, error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return nil, err
	}
	users := s.cfg.Users()
	out := make([]image.Summary, 0, len(all))
	for _, n := range all {
		out = append(out, image.Summary{
			ID: n.ID, RepoTags: orEmpty(n.tags), RepoDigests: orEmpty(n.digests), Labels: n.Config.Config.Labels,
			Size: s.size(ctx, n.Image), SharedSize: -1, Containers: int64(len(users[n.ID])), Created: created(n.Image),
		})
	}
	slices.SortFunc(out, func(a, b image.Summary) int {
		if a.Created != b.Created {
			return int(min(max(b.Created-a.Created, -1), 1))
		}
		return strings.Compare(a.ID, b.ID)
	})
	return out, nil
}

// created is when an image was made, in seconds of Unix time; zero if it does not say.
func created(i *Image) int64 {
	if i.Config.Created == nil {
		return 0
	}
	return i.Config.Created.Unix()
}

// History implements runtime.Images.
func (s *Store) History(ctx context.Context, ref string) ([]image.HistoryResponseItem, error) {
	ctx = s.ns(ctx)
	n, err := s.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	sn := s.cfg.Client.SnapshotService(s.cfg.Snapshotter)
	out := []image.HistoryResponseItem{}
	layer := 0
	for _, h := range n.Config.History {
		item := image.HistoryResponseItem{ID: "<missing>", CreatedBy: h.CreatedBy, Comment: h.Comment}
		if h.Created != nil {
			item.Created = h.Created.Unix()
		}
		if !h.EmptyLayer && layer < len(n.Config.RootFS.DiffIDs) {
			layer++
			if u, err := sn.Usage(ctx, identity.ChainID(n.Config.RootFS.DiffIDs[:layer]).String()); err == nil {
				item.Size = u.Size
			}
		}
		out = append(out, item)
	}
	if len(out) == 0 {
		out = append(out, image.HistoryResponseItem{Size: s.size(ctx, n.Image)})
	}
	slices.Reverse(out)
	out[0].ID, out[0].Tags = n.ID, n.tags
	return out, nil
}
