package imageresolve

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/registry"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Local is what a Resolver needs of this node.
type Local interface {
	// Distribution asks a registry for an image's descriptor and platforms.
	Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error)
	// LocalImage describes a local image as a registry would, and reports whether it was pulled from one.
	LocalImage(ctx context.Context, ref string) (found *registry.DistributionInspect, pulled bool, err error)
	// PinImage keeps a local image addressable by digest even if its tag moves to another image.
	PinImage(ctx context.Context, ref string) error
	// Signatures fetches an image's signatures from its registry. The reference must have a digest.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
	// Login asks a registry whether it accepts credentials; if not, the error is Denied.
	Login(ctx context.Context, auth registry.AuthConfig) (identityToken string, err error)
}

// Resolver resolves and checks the images of services. It is safe for concurrent use.
type Resolver struct {
	manager cluster.Manager
	local   Local // nil if this node runs no containers
	images  lookups
	// declared has the VOLUMEs of the images that this node lacks.
	declared declarations
}

// New returns a Resolver. local may be nil.
func New(manager cluster.Manager, local Local) *Resolver {
	return &Resolver{manager: manager, local: local}
}

// Request is what a Resolver needs of the client's request. The zero value is a current client without credentials.
type Request struct {
	// Auth holds the registry credentials that the client sent, or nil.
	Auth *registry.AuthConfig
	// OldClient marks an API version before 1.30, whose clients leave resolving a tag to the daemon.
	OldClient bool
}

// RequestOf returns the Request of an HTTP request.
func RequestOf(r *http.Request) Request {
	return Request{Auth: httpapi.RegistryAuth(r), OldClient: httpapi.RequestVersion(r).Before(30)}
}

// Find resolves an image reference in its registry, else on this node, else on another node. A copy that this node pulled
// is never used if the registry refuses the tag.
func (a *Resolver) Find(ctx context.Context, ref string, r Request) (*registry.DistributionInspect, error) {
	return a.findImage(ctx, ref, a.RegistryAuth(ctx, r, ref))
}

// VerifyLogin asks a registry whether it accepts credentials; if not, the error is Denied.
func (a *Resolver) VerifyLogin(ctx context.Context, auth registry.AuthConfig) error {
	if a.local == nil {
		return nil
	}
	_, err := a.local.Login(ctx, auth)
	return err
}

// Prepared is the result of preparing the images of a service.
type Prepared struct {
	// Warnings are for the user.
	Warnings []string

	fetchErr error // why signatures could not be fetched
}

// Annotate adds to the leader's denial of a service why the signatures of its images could not be fetched, if that failed.
func (p Prepared) Annotate(err error) error {
	if s := status.Convert(err); err != nil && p.fetchErr != nil && s.Code() == codes.PermissionDenied {
		return status.Errorf(s.Code(), "%s. %v", s.Message(), p.fetchErr)
	}
	return err
}

// Prepare readies the images of a service for a create or an update: it checks that the user may read them, pins their
// digests in spec, fetches their signatures, and has the swarm keep those that are in no registry. old is the spec that
// is replaced, or nil. The write must use the returned context.
//
// For a deployment, all but the check has been done by the manager that received it, which may have built the images.
func (a *Resolver) Prepare(ctx context.Context, old, spec *api.ServiceSpec, r Request) (context.Context, Prepared, error) {
	ctx, err := a.withImages(ctx, old, spec, r)
	if err != nil || authz.CallerOf(ctx).Deployment != "" { // its submission has resolved the images
		return ctx, Prepared{}, err
	}
	return ctx, a.prepare(ctx, old, spec, r, true), nil
}

// Preview changes spec as Prepare would, for a plan. The swarm keeps no image because of it.
func (a *Resolver) Preview(ctx context.Context, old, spec *api.ServiceSpec, r Request) (warnings []string) {
	return a.prepare(ctx, old, spec, r, false).Warnings
}

func (a *Resolver) prepare(ctx context.Context, old, spec *api.ServiceSpec, r Request, keep bool) Prepared {
	p := Prepared{Warnings: a.resolveImage(ctx, old, spec, r)}
	if keep {
		p.Warnings = append(p.Warnings, a.keepResolved(ctx, spec)...)
	}
	p.Warnings = append(p.Warnings, a.pinMounts(ctx, old, spec, r)...)
	p.fetchErr = a.fetchServiceSignatures(ctx, spec, r)
	if keep {
		p.Warnings = append(p.Warnings, a.keepMounts(ctx, spec)...)
	}
	return p
}

// Refresh records where the images of an unchanged service are, as their recent resolution showed.
func (a *Resolver) Refresh(ctx context.Context, spec *api.ServiceSpec) (warnings []string) {
	return append(a.keepResolved(ctx, spec), a.keepMounts(ctx, spec)...)
}
