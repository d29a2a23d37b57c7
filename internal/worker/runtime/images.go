package runtime

import (
	"context"
	"io"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
)

// Images keeps images.
type Images interface { //nolint:interfacebloat // a method for each route that reads or transfers images
	// Pull fetches a reference (tag or digest); progress may be nil.
	Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(Progress)) error
	// Load imports a docker-save or OCI archive, compressed or not, and returns the references loaded.
	Load(ctx context.Context, archive io.Reader) (refs []string, err error)
	// Save writes a docker-save archive (with OCI index) of the references.
	Save(ctx context.Context, refs []string, w io.Writer) error
	// InspectImage finds by reference, id or id prefix. NotFound "No such image: X".
	InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error)
	// ListImages lists all images.
	ListImages(ctx context.Context) ([]image.Summary, error)
	// ImageManifests describes the manifests of each image, by image id: its platforms and attestations.
	ImageManifests(ctx context.Context) (map[string][]image.ManifestSummary, error)
	// History lists an image's layers.
	History(ctx context.Context, ref string) ([]image.HistoryResponseItem, error)
}

// ImageEditor changes image names and frees space.
type ImageEditor interface {
	ImageResolver
	Tag(ctx context.Context, source, target string) error
	RemoveImage(ctx context.Context, ref string, force bool) ([]image.DeleteResponse, error)
	PruneImages(ctx context.Context, opts PruneOptions) (deleted []image.DeleteResponse, reclaimed uint64, err error)
	// Push sends a named image to its registry. platform is the only one of an image for several to send;
	// empty sends all that are here.
	Push(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(Progress)) error
}

// ImageResolver asks registries about images, without pulling them.
type ImageResolver interface {
	// Distribution asks the registry for a reference's descriptor and platforms.
	Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error)
	// Digest asks the registry which digest a reference names. It uses HEAD, which registries do not count as a pull.
	Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error)
	// Manifests asks the registry for the digests in the index that a reference names, by OS/ARCHITECTURE. It returns none
	// for an image without an index.
	Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) (map[string][]string, error)
}

// Registries covers the registry operations other than transferring a single image.
type Registries interface {
	// Signatures returns the signatures that an image's registry holds for it, given a reference with digest.
	// None of them is verified.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
	// Login asks the registry at auth.ServerAddress, Docker Hub if that is empty, whether it accepts
	// credentials; if not, the error is Denied. A registry may give a token that replaces the password.
	Login(ctx context.Context, auth registry.AuthConfig) (identityToken string, err error)
	// Search asks Docker Hub for repositories, at most limit.
	Search(ctx context.Context, term string, limit int) ([]registry.SearchResult, error)
	// PullAll fetches a repository with all its tags, PushAll sends all tags that are here.
	PullAll(ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(Progress)) error
	PushAll(ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(Progress)) error
}

// ImageSharer transfers images between nodes, file by file. Images and files are identified by digest;
// the file with the image's own digest lists the others.
type ImageSharer interface {
	LayerSharer
	// ImageFile opens a file of an image at an offset. NotFound if the image is absent, or incomplete when
	// its first file is requested. Reading a file that does not match its digest ends with an error.
	ImageFile(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error)
	// TakeImage fetches an image from a source, given a reference with digest. Each file is verified against
	// its digest; files that are already present are not requested. Layers are opened through via, which may be nil.
	TakeImage(ctx context.Context, ref string, from ImageSource, via LayerSource) error
	// PinImage gives an image that is here a name with its digest, by which it is found also when
	// another image takes its tag.
	PinImage(ctx context.Context, ref string) error
	// KeepImages protects images from prunes and from the removal of unused images. needed selects the
	// digests to protect. If it fails, images that no registry has are kept.
	KeepImages(needed NeededImages)
	// LocalImage describes a local image as its registry would, and reports whether it was pulled from
	// one. NotFound "No such image: X".
	LocalImage(ctx context.Context, ref string) (found *registry.DistributionInspect, pulled bool, err error)
}

// ImageCleaner removes the images that nothing needs, except tagged ones that a user has loaded or built by hand. A
// runtime need not have it.
type ImageCleaner interface {
	// KeepReferencedImages sets the function that selects, of some digests and tags, those that the swarm refers to. Until
	// then, or if that fails, no image is cleaned up.
	KeepReferencedImages(referenced NeededImages)
	// CleanImages returns the number and the size of the images that it has removed, or in a dry run would remove.
	CleanImages(ctx context.Context, opts CleanOptions) (count int, bytes uint64, _ error)
	// FollowAutoPrune sets the function that reports whether auto-prune is on. Until then, or if that fails, it is off.
	FollowAutoPrune(isOn func(context.Context) (bool, error))
	// LayerUsage measures the layers on the disk.
	LayerUsage(ctx context.Context) (LayerUsage, error)
}

// CleanOptions restricts CleanImages.
type CleanOptions struct {
	DryRun bool
	// KeepUntagged keeps the images that were loaded or built by hand even if they have no tag.
	KeepUntagged bool
}

// LayerUsage is the size of layers, both compressed and unpacked, in bytes.
type LayerUsage struct {
	// BuildCache is what only the build cache keeps, with the files of build contexts. Images is all the rest.
	Images, BuildCache int64
}

// LayerSharer is the part of an ImageSharer that lets nodes download layers from each other.
type LayerSharer interface {
	// LayerFile is like ImageFile, but also opens a layer that TakeImage or PullVia is downloading. Reads then wait for
	// the data, which is not verified yet, so the caller needs a timeout and must not be that download's source.
	LayerFile(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error)
	// PullVia is Images.Pull for this platform and a reference with digest. Layers are opened through via.
	PullVia(ctx context.Context, ref string, auth *registry.AuthConfig, via LayerSource, progress func(Progress)) error
}

// Annotations of the descriptors that LocalImage and Distribution return.
const (
	// IndexAnnotation is the digest of the index from which an image for another platform was pulled.
	IndexAnnotation = "dev.skep.index"
	// ContentAnnotation is the same for images that differ in their attestations only, as two builds from the cache do.
	ContentAnnotation = "dev.skep.content"
	// NamedAnnotation is when a local image got the name that was asked for, in nanoseconds of Unix time.
	NamedAnnotation = "dev.skep.named"
	// VolumesAnnotation has the paths that an image declares with VOLUME, for DeclaredVolumes.
	VolumesAnnotation = "dev.skep.volumes"
	// ManifestAnnotation replaces it for an index in a registry. It is the digest of the image for one platform.
	ManifestAnnotation = "dev.skep.manifest"
)

// ImageSource opens a file of one image from an offset on.
type ImageSource func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error)

// LayerSource opens a layer of one image at an offset, from any place that has it. origin opens it at the image's
// registry or ImageSource.
type LayerSource func(ctx context.Context, layer ocispec.Descriptor, offset int64, origin LayerOrigin) (io.ReadCloser, error)

// LayerOrigin opens one layer at an offset.
type LayerOrigin func(offset int64) (io.ReadCloser, error)

// NeededImages returns the subset of digests whose images must be kept.
type NeededImages func(ctx context.Context, digests []string) ([]string, error)

// Progress is one line of a transfer's progress, as Docker clients show it.
type Progress struct {
	// ID is a short layer id; empty for lines about the whole.
	ID             string
	Status         string
	Current, Total int64
	// Aux is JSON for the last line of a push.
	Aux any
}

// PruneOptions selects what a prune removes.
type PruneOptions struct {
	// All also removes unused objects that have a name.
	All bool
	// Until keeps what is younger; zero keeps nothing.
	Until time.Time
	// Labels are "key" or "key=value"; NotLabels keep what they match.
	Labels, NotLabels []string
}
