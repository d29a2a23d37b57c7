package teams

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Foreign lists the volumes, secrets, configs and private networks of other tenants that a service uses. Only an
// admin can set that up. With teamsOnly, it lists an object only if that or the service belongs to a team.
func (o Owners) Foreign(s *store.Snapshot, spec *api.ServiceSpec, teamsOnly bool) []string {
	service := spec.GetAnnotations().GetName()
	own := o.Tenant(service)
	if own == "" {
		return nil
	}
	var list []string
	check := func(kind, name string, candidates ...string) {
		if slices.ContainsFunc(append(candidates, name), func(name string) bool {
			other := o.Tenant(name)
			return other != "" && other != own && (!teamsOnly || strings.HasPrefix(own, Prefix) || strings.HasPrefix(other, Prefix))
		}) {
			list = append(list, kind+" "+name)
		}
	}
	c := spec.GetTask().GetContainer()
	for _, m := range c.GetMounts() {
		if m.GetType() == api.Mount_VOLUME && imagespec.MountedImage(m) == "" || volumespec.IsClusterMount(m) {
			source := strings.ReplaceAll(volumespec.VolumeOrGroup(m), "{{.Service.Name}}", service)
			check("volume", source, o.expansions(source)...)
		}
	}
	for _, r := range c.GetSecrets() {
		check("secret", s.Whole().Secret(r.GetSecretId()).GetSpec().GetAnnotations().GetName())
	}
	for _, r := range c.GetConfigs() {
		check("config", s.Whole().Config(r.GetConfigId()).GetSpec().GetAnnotations().GetName())
	}
	for _, a := range model.NetworksOf(spec) {
		if n := s.Whole().Network(a.GetTarget()); n != nil && !netspec.Shared(n) {
			check("network", model.NameOf(n))
		}
	}
	return list
}

// expansions returns a name in each known stack that a template could expand into.
func (o Owners) expansions(template string) []string {
	prefix, _, templated := strings.Cut(stackname.Key(template), "{{")
	var names []string
	for _, stack := range o.known.Stacks {
		if templated && strings.HasPrefix(stack+"_", prefix) {
			names = append(names, stack+"_*")
		}
	}
	return names
}
