package imageresolve

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/cluster"
)

const (
	// signatureTimeout is the timeout for fetching an image's signatures from its registry.
	signatureTimeout = 10 * time.Second
	// registriesAtOnce bounds the images whose signatures are looked for at one time.
	registriesAtOnce = 8
)

// SignaturesFor fetches the signatures of the services' images that patterns cover, and reports the failures as
// warnings.
func (a *Resolver) SignaturesFor(ctx context.Context, services []*api.Service, patterns ...string) ([]*skepv1.ImageSignatures, []string) {
	var rules []*skepv1.TrustRule
	for _, pattern := range patterns {
		rules = append(rules, &skepv1.TrustRule{Images: pattern, Keys: []*skepv1.TrustedKey{{}}}) // any key, to see which images it is for
	}
	wanted := map[string]*api.ContainerSpec{}
	for _, s := range services {
		c := s.GetSpec().GetTask().GetContainer()
		if digest := imagecopies.Digest(c.GetImage()); digest != "" && signatures.RuleFor(rules, c.GetImage()) != nil {
			wanted[digest] = c
		}
	}
	return a.signaturesOf(ctx, wanted)
}

// signaturesOf asks registries for the signatures of images, by digest, and says which gave none and why.
func (a *Resolver) signaturesOf(
	ctx context.Context, images map[string]*api.ContainerSpec,
) (found []*skepv1.ImageSignatures, warnings []string) {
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
			list, err := a.signatures(ctx, c.GetImage(), a.serviceAuth(ctx, Request{}, c))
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

func (a *Resolver) signatures(ctx context.Context, image string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	ctx, cancel := context.WithTimeout(ctx, signatureTimeout)
	defer cancel()
	return orSwarmLogin(ctx, a, image, auth, a.local.Signatures)
}

// serviceAuth returns the credentials for the image of a service: those of the request, of the service, or of
// the swarm.
func (a *Resolver) serviceAuth(ctx context.Context, r Request, c *api.ContainerSpec) *registry.AuthConfig {
	if own, err := authconfig.Decode(c.GetPullOptions().GetRegistryAuth()); err == nil && *own != (registry.AuthConfig{}) {
		return own
	}
	return a.RegistryAuth(ctx, r, c.GetImage())
}

// fetchServiceSignatures fetches and stores the signatures of a service's images where a rule requires one, and pins
// those images to the digests that signatures cover. The leader verifies them inside the write, where it cannot contact
// a registry. The returned error is therefore only used to annotate the leader's refusal; see [Prepared.Annotate].
func (a *Resolver) fetchServiceSignatures(ctx context.Context, spec *api.ServiceSpec, r Request) error {
	container := spec.GetTask().GetContainer()
	if container.GetImage() == "" {
		return nil
	}
	service := spec.GetAnnotations().GetName()
	image, err := a.fetchImageSignatures(ctx, service, container.GetImage(), a.loginFor(ctx, r, container, container.GetImage()))
	if err != nil {
		return err
	}
	container.Image = image
	for _, m := range container.GetMounts() {
		mounted := imagespec.MountedImage(m)
		if mounted == "" {
			continue
		}
		m.Source, err = a.fetchImageSignatures(ctx, service, mounted, a.loginFor(ctx, r, container, mounted))
		if err != nil {
			return err
		}
	}
	return nil
}

// fetchImageSignatures is fetchServiceSignatures for one image. It returns the image's name, with its digest if it
// needs a signature.
func (a *Resolver) fetchImageSignatures(ctx context.Context, service, image string, login func() *registry.AuthConfig) (string, error) {
	c, err := cluster.Client(a.manager, skepv1.NewTrustClient)
	if err != nil {
		return image, err
	}
	known, err := c.AskTrust(ctx, &skepv1.AskTrustRequest{Digest: imagecopies.Digest(image), Image: image, Service: service})
	if err != nil {
		return image, err
	}
	rules := required(known, service, image)
	if len(rules) == 0 || a.local == nil {
		return image, nil
	}
	auth := login()
	if imagecopies.Digest(image) == "" {
		found, err := a.findImage(ctx, image, auth)
		if err != nil {
			return image, fmt.Errorf("the registry did not return the digest: %w", err)
		}
		image = withDigest(image, found.Descriptor.Digest.String())
	}
	if unsatisfied(rules, image, known.GetKnown().GetSignatures()) == nil {
		return image, nil
	}
	found, err := a.signatures(ctx, image, auth)
	if err != nil {
		return image, fmt.Errorf("the registry returned no signatures: %w", err)
	}
	if len(found) == 0 {
		return image, nil
	}
	_, err = c.KeepSignatures(ctx, &skepv1.KeepSignaturesRequest{
		Found: &skepv1.ImageSignatures{Digest: imagecopies.Digest(image), Signatures: found},
	})
	return image, err
}

// required returns the rules that require a signature for an image. Without a service, only the swarm-wide rules count.
func required(known *skepv1.AskTrustResponse, service, image string) []*skepv1.TrustRule {
	if service == "" {
		return signatures.Matching(known.GetRules(), image)
	}
	return known.GetRequired()
}

// unsatisfied returns the first rule whose keys made none of an image's signatures, or nil.
func unsatisfied(rules []*skepv1.TrustRule, image string, found []*skepv1.ImageSignature) *skepv1.TrustRule {
	for _, rule := range rules {
		if signatures.Refusal(rule, image, found) != "" {
			return rule
		}
	}
	return nil
}

// withDigest adds a digest to the name of an image, with its tag, as clients write it.
func withDigest(name, digest string) string {
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		name = reference.FamiliarString(reference.TagNameOnly(named))
	}
	return name + "@" + digest
}

// Verdict reports which enforced rule covers the image of a service, and whether one of its keys signed the image. For
// the service "", only the swarm-wide rules count.
func (a *Resolver) Verdict(ctx context.Context, service, image string, r Request) (*skepv1.ImageVerdict, error) {
	c, err := cluster.Client(a.manager, skepv1.NewTrustClient)
	if err != nil {
		return nil, err
	}
	known, err := c.AskTrust(ctx, &skepv1.AskTrustRequest{Digest: imagecopies.Digest(image), Image: image, Service: service})
	if err != nil {
		return nil, err
	}
	verdict := &skepv1.ImageVerdict{Image: image, Digest: imagecopies.Digest(image)}
	rules := slices.DeleteFunc(required(known, service, image), (*skepv1.TrustRule).GetWarn)
	if len(rules) == 0 {
		return verdict, nil
	}
	auth := a.RegistryAuth(ctx, r, image)
	if verdict.GetDigest() == "" {
		found, err := a.findImage(ctx, image, auth)
		if err != nil {
			return nil, err
		}
		verdict.Digest = found.Descriptor.Digest.String()
		image = withDigest(image, verdict.GetDigest())
		known, err = c.AskTrust(ctx, &skepv1.AskTrustRequest{Digest: verdict.GetDigest()})
		if err != nil {
			return nil, err
		}
	}
	all := known.GetKnown().GetSignatures()
	var fetchErr error
	if a.local != nil {
		var found []*skepv1.ImageSignature
		found, fetchErr = a.signatures(ctx, image, auth)
		all = signatures.Merge(rules, &skepv1.ImageSignatures{Digest: verdict.GetDigest(), Signatures: found}, known.GetKnown())
	}
	rule := cmp.Or(unsatisfied(rules, image, all), rules[0])
	verdict.Rule, verdict.Signatures = signatures.Info(rule), uint32(len(all))
	if key := signatures.SignedBy(rule.GetKeys(), verdict.GetDigest(), all); key != nil {
		verdict.Key = signatures.Describe(key)
	}
	verdict.Refused = signatures.Refusal(rule, image, all)
	if verdict.GetRefused() != "" && fetchErr != nil {
		verdict.Refused += fmt.Sprintf(". Its registry returned no signatures: %v", strings.TrimSpace(fetchErr.Error()))
	}
	return verdict, nil
}
