package dockerapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/copies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/trust"
)

const (
	// maxTrustRequest bounds the body of a request with public keys.
	maxTrustRequest = 256 << 10
	// signatureTimeout is the timeout for fetching an image's signatures from its registry.
	signatureTimeout = 10 * time.Second
	// registriesAtOnce bounds the images whose signatures are looked for at one time.
	registriesAtOnce = 8
)

// routeTrust adds the endpoints of the rules about signatures of images.
func (a *API) routeTrust() {
	a.router.Handle("GET", "/skep/v1/trust", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Trust, func(ctx context.Context, c skepv1.TrustClient) (proto.Message, error) {
			return c.ListTrust(ctx, new(skepv1.ListTrustRequest))
		})
	})
	a.router.Handle("POST", "/skep/v1/trust", a.changeTrust)
	a.router.Handle("GET", "/skep/v1/trust/check", a.judgeImage)
}

// changeTrust changes a rule. It first fetches the signatures of the service images that the rule
// covers, so that their tasks can still start.
func (a *API) changeTrust(w http.ResponseWriter, r *http.Request) error {
	req := new(skepv1.ChangeTrustRequest)
	if err := readMessage(w, r, maxTrustRequest, req); err != nil {
		return err
	}
	pattern, err := trust.Pattern(req.GetImages())
	if err != nil {
		return err
	}
	setObject(r, pattern)
	control, err := a.manager.Control()
	if err != nil {
		return err
	}
	services, err := control.ListServices(r.Context(), new(api.ListServicesRequest))
	if err != nil {
		return err
	}
	rules := []*skepv1.TrustRule{{Images: pattern, Keys: []*skepv1.TrustedKey{{}}}} // any key, to see which images it is for
	wanted := map[string]*api.ContainerSpec{}
	for _, s := range services.GetServices() {
		c := s.GetSpec().GetTask().GetContainer()
		if digest := copies.Digest(c.GetImage()); digest != "" && trust.RuleFor(rules, c.GetImage()) != nil {
			wanted[digest] = c
		}
	}
	var warnings []string
	req.Found, warnings = a.signaturesOf(r.Context(), wanted)
	return answer(w, r, a.manager.Trust, func(ctx context.Context, c skepv1.TrustClient) (proto.Message, error) {
		list, err := c.ChangeTrust(ctx, req)
		if err == nil {
			list.Warnings = warnings
		}
		return list, err
	})
}

// signaturesOf asks registries for the signatures of images, by digest, and says which gave none and why.
func (a *API) signaturesOf(ctx context.Context, images map[string]*api.ContainerSpec) (found []*skepv1.ImageSignatures, warnings []string) {
	if a.local == nil {
		return nil, nil
	}
	var (
		mu    sync.Mutex
		all   sync.WaitGroup
		slots = make(chan struct{}, registriesAtOnce)
	)
	for digest, c := range images {
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			list, err := a.signatures(ctx, c.GetImage(), a.serviceAuth(ctx, nil, c))
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				warnings = append(warnings, fmt.Sprintf("image %s: %v", c.GetImage(), err))
			} else if len(list) > 0 {
				found = append(found, &skepv1.ImageSignatures{Digest: digest, Signatures: list})
			}
		})
	}
	all.Wait()
	slices.Sort(warnings)
	return found, warnings
}

func (a *API) signatures(ctx context.Context, image string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	ctx, cancel := context.WithTimeout(ctx, signatureTimeout)
	defer cancel()
	return a.local.Signatures(ctx, image, auth)
}

// serviceAuth returns the credentials for the image of a service: those of the request, of the service, or of
// the swarm. r may be nil.
func (a *API) serviceAuth(ctx context.Context, r *http.Request, c *api.ContainerSpec) *registry.AuthConfig {
	if own, err := authconfig.Decode(c.GetPullOptions().GetRegistryAuth()); err == nil && *own != (registry.AuthConfig{}) {
		return own
	}
	if r == nil {
		r = new(http.Request)
	}
	return a.registryAuth(ctx, r, c.GetImage())
}

// fetchServiceSignatures fetches and stores the signatures of a service's images where a rule requires one, and pins
// those images to the digests that signatures cover. The leader verifies them inside the write, where it cannot contact
// a registry. The returned error is therefore only used to annotate the leader's refusal; see because.
func (a *API) fetchServiceSignatures(ctx context.Context, spec *api.ServiceSpec, r *http.Request) error {
	container := spec.GetTask().GetContainer()
	if container.GetImage() == "" {
		return nil
	}
	image, err := a.fetchImageSignatures(ctx, container.GetImage(), a.loginFor(ctx, r, container, container.GetImage()))
	if err != nil {
		return err
	}
	container.Image = image
	for _, m := range container.GetMounts() {
		mounted := model.MountedImage(m)
		if mounted == "" {
			continue
		}
		if m.Source, err = a.fetchImageSignatures(ctx, mounted, a.loginFor(ctx, r, container, mounted)); err != nil {
			return err
		}
	}
	return nil
}

// fetchImageSignatures is fetchServiceSignatures for one image. It returns the image's name, with its digest if it
// needs a signature.
func (a *API) fetchImageSignatures(ctx context.Context, image string, login func() *registry.AuthConfig) (string, error) {
	c, err := a.manager.Trust()
	if err != nil {
		return image, err
	}
	known, err := c.AskTrust(ctx, &skepv1.AskTrustRequest{Digest: copies.Digest(image)})
	if status.Code(err) == codes.Unimplemented { // a leader that has no rules
		return image, nil
	}
	if err != nil {
		return image, err
	}
	rule := trust.RuleFor(known.GetRules(), image)
	if rule == nil || a.local == nil {
		return image, nil
	}
	auth := login()
	if copies.Digest(image) == "" {
		found, err := a.findImage(ctx, image, auth)
		if err != nil {
			return image, fmt.Errorf("the registry does not tell the digest: %w", err)
		}
		image = withDigest(image, found.Descriptor.Digest.String())
	}
	if trust.Refusal(rule, image, known.GetKnown().GetSignatures()) == "" {
		return image, nil
	}
	found, err := a.signatures(ctx, image, auth)
	if err != nil {
		return image, fmt.Errorf("the registry gives no signatures: %w", err)
	}
	if len(found) == 0 {
		return image, nil
	}
	_, err = c.KeepSignatures(ctx, &skepv1.KeepSignaturesRequest{Found: &skepv1.ImageSignatures{Digest: copies.Digest(image), Signatures: found}})
	return image, err
}

// because annotates a PermissionDenied error with the reason, silent, why no signature could be fetched.
func because(err, silent error) error {
	if s := status.Convert(err); err != nil && silent != nil && s.Code() == codes.PermissionDenied {
		return status.Errorf(s.Code(), "%s. %v", s.Message(), silent)
	}
	return err
}

// withDigest adds a digest to the name of an image, with its tag, as clients write it.
func withDigest(name, digest string) string {
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		name = reference.FamiliarString(reference.TagNameOnly(named))
	}
	return name + "@" + digest
}

// judgeImage reports which rule covers an image, and whether one of its keys signed the image.
func (a *API) judgeImage(w http.ResponseWriter, r *http.Request) error {
	image := r.URL.Query().Get("image")
	if image == "" {
		return model.Errorf(model.Invalid, "name an image")
	}
	setObject(r, image)
	c, err := a.manager.Trust()
	if err != nil {
		return err
	}
	known, err := c.AskTrust(r.Context(), &skepv1.AskTrustRequest{Digest: copies.Digest(image)})
	if err != nil {
		return err
	}
	verdict := &skepv1.ImageVerdict{Image: image, Digest: copies.Digest(image)}
	rule := trust.RuleFor(known.GetRules(), image)
	if rule == nil {
		return writeMessage(w, verdict)
	}
	verdict.Rule = &skepv1.TrustInfo{Images: rule.GetImages()}
	for _, k := range rule.GetKeys() {
		verdict.Rule.Keys = append(verdict.Rule.Keys, trust.Describe(k))
	}
	auth := a.registryAuth(r.Context(), r, image)
	if verdict.GetDigest() == "" {
		found, err := a.findImage(r.Context(), image, auth)
		if err != nil {
			return err
		}
		verdict.Digest = found.Descriptor.Digest.String()
		image = withDigest(image, verdict.GetDigest())
		if known, err = c.AskTrust(r.Context(), &skepv1.AskTrustRequest{Digest: verdict.GetDigest()}); err != nil {
			return err
		}
	}
	all := known.GetKnown().GetSignatures()
	var silent error
	if a.local != nil {
		var found []*skepv1.ImageSignature
		found, silent = a.signatures(r.Context(), image, auth)
		all = trust.Merge(known.GetRules(), &skepv1.ImageSignatures{Digest: verdict.GetDigest(), Signatures: found}, known.GetKnown())
	}
	verdict.Signatures = uint32(len(all))
	if key := trust.SignedBy(rule.GetKeys(), verdict.GetDigest(), all); key != nil {
		verdict.Key = trust.Describe(key)
	}
	verdict.Refused = trust.Refusal(rule, image, all)
	if verdict.GetRefused() != "" && silent != nil {
		verdict.Refused += fmt.Sprintf(". Its registry gives no signatures: %v", strings.TrimSpace(silent.Error()))
	}
	return writeMessage(w, verdict)
}
