package skepapi

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// The limits of the listing of a volume, for which a deployment waits.
const (
	listingTimeout  = 10 * time.Second
	maxListedFiles  = 1000
	maxListingBytes = 256 << 20
)

func (a *API) projectVolumeEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/project-volumes/{name}", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Returns the digests of the files with which the project volumes of a stack were filled.",
		}, skepv1.NewProjectVolumesClient, skepv1.ProjectVolumesClient.ListProjectVolumes,
			func(r *http.Request, req *skepv1.ListProjectVolumesRequest) { req.Stack = r.PathValue("name") }),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/project-volumes/{name}", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: largeBody,
			Summary: "recorded the project volumes of stack",
			Doc:     "Stores those digests. `skep deploy` calls it.",
		}, skepv1.NewProjectVolumesClient, skepv1.ProjectVolumesClient.SetProjectVolumes, func(r *http.Request, req *skepv1.ProjectVolumeList) {
			req.Stack = r.PathValue("name")
			authz.SetChange(r.Context(), fmt.Sprintf("%d volumes", len(req.GetVolumes())))
		}),
		// An operator can mount the volume in a service, so its digests reveal nothing new.
		handle(Endpoint{
			Pattern: "POST /skep/v1/volumes/listing", Role: users.Operator, Scope: httpapi.Filtered, Query: volumePathParams(),
			Summary: "listed the files of volume",
			Doc:     "Returns the names and digests of the first files at a path in a project volume.",
		}, a.listVolumeFiles),
	}
}

func (a *API) listVolumeFiles(r *http.Request, options *client.ListingOptions) (*skepv1.VolumeListing, error) {
	authz.SetDryRun(r.Context(), true)
	p, n, err := a.volumePath(r)
	if err == nil {
		err = a.checkProjectVolume(r.Context(), p.Volume)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), listingTimeout)
	defer cancel()
	node := a.nodeClient(ctx, n)
	file, err := node.StatVolumeFile(ctx, p)
	if err != nil {
		return nil, nodeError(n, err)
	}
	if file.Missing {
		return &skepv1.VolumeListing{Missing: true}, nil
	}
	archive, err := node.ReadVolumeFiles(ctx, p)
	if err != nil {
		return nil, nodeError(n, err)
	}
	defer archive.Close() //nolint:errcheck // only read
	listing, err := listArchive(archive, *options)
	return listing, nodeError(n, err)
}

// checkProjectVolume refuses a volume that does not replace a path of a project.
func (a *API) checkProjectVolume(ctx context.Context, name string) error {
	s, err := cluster.View(ctx, a.Manager)
	if err != nil || projectvolumes.Records().Resource(s, name) != nil {
		return err
	}
	for _, spec := range volumes.MountedBy(s, name) { // one of Skep 1.0 has no record
		for _, m := range spec.GetTask().GetContainer().GetMounts() {
			if m.GetSource() == name && volumespec.IsProjectVolume(m) {
				return nil
			}
		}
	}
	return model.Invalidf("volume %s does not replace a path of a project: read it with `skep cp`", name)
}

// listArchive describes a tar archive whose first entry is its root. An error after that entry truncates the listing.
func listArchive(archive io.Reader, options client.ListingOptions) (*skepv1.VolumeListing, error) {
	limited := &io.LimitedReader{R: archive, N: maxListingBytes}
	r := tar.NewReader(limited)
	h, err := r.Next()
	if err != nil {
		return nil, err
	}
	listing := &skepv1.VolumeListing{Mode: uint32(h.Mode & 0o7777), Uid: uint32(h.Uid), Gid: uint32(h.Gid)}
	if options.RootOnly {
		return listing, nil
	}
	root := path.Clean("/" + h.Name)
	for ; err == nil && len(listing.GetFiles()) < maxListedFiles; h, err = r.Next() {
		name := path.Join(".", strings.TrimPrefix(path.Clean("/"+h.Name), root))
		excluded := slices.ContainsFunc(options.Exclude, func(dir string) bool { return hostpath.Within(dir, name) })
		if excluded || h.Typeflag == tar.TypeDir {
			continue
		}
		// A larger file gets the digest of its beginning, which is still longer than any file of a project.
		content, err := io.ReadAll(io.LimitReader(r, projectvolumes.MaxFileBytes+1))
		if err != nil {
			break
		}
		listing.Files = append(listing.Files, &skepv1.ProjectFile{
			Path: strings.ToValidUTF8(name, "?"), Digest: projectvolumes.Digest(content, h.Linkname), Executable: h.Mode&0o100 != 0,
		})
	}
	listing.Truncated = !errors.Is(err, io.EOF) || limited.N == 0
	return listing, nil
}
