package dockerapi

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/buildcontext"
)

// registryConfigHeader has the registry credentials of a build.
const registryConfigHeader = "X-Registry-Config"

// guardBuilds opens POST /build to operators, for the images of the stacks whose builds an admin has allowed.
func (a *API) guardBuilds(routes []httpapi.Route) {
	i := slices.IndexFunc(routes, func(r httpapi.Route) bool { return r.Pattern == "POST /build" })
	if i < 0 { // the node has no images
		return
	}
	route, build := &routes[i], routes[i].Handler
	route.Role, route.Scope = users.Operator, httpapi.Filtered
	route.Handler = func(w http.ResponseWriter, r *http.Request) error {
		caller, query := authz.CallerOf(r.Context()), r.URL.Query()
		key, isReduced := strings.CutPrefix(query.Get("buildid"), buildcontext.BuildIDPrefix)
		if query.Del(buildcontext.KeyParam); isReduced {
			query.Del("buildid")
		}
		if caller.Role != users.Admin {
			stored, err := a.admitBuild(r.Context(), caller, query)
			if err != nil {
				return model.Errorf(model.Denied, "permission denied: cannot build an image: %s has the role %s, but %v",
					caller.Who, caller.Role, err)
			}
			query.Set("restricted", "1")
			r.Header.Set(registryConfigHeader, logins.AddToConfig(r.Header.Get(registryConfigHeader), stored))
		}
		if isReduced {
			query.Set(buildcontext.KeyParam, buildcontext.KeyOf(caller.Account(), key))
		}
		r.URL.RawQuery = query.Encode()
		return build(w, r)
	}
}

// admitBuild checks an operator's build, and returns the swarm's logins for its stack. The operator never receives them.
func (a *API) admitBuild(ctx context.Context, caller authz.Caller, query url.Values) ([]*skepv1.RegistryLogin, error) {
	cursor, err := a.manager.Follow()
	if err != nil {
		return nil, model.Invalidf("a build on a worker needs the role admin")
	}
	s := cursor.Snapshot()
	if err := a.checkBuild(ctx, s, caller, query); err != nil {
		return nil, err
	}
	named, _ := reference.ParseNormalizedNamed(query.Get("t")) // checkBuild has parsed it
	return logins.OfService(s, stackOfBuild(s, caller.Scope, reference.FamiliarName(named))+"_x"), nil
}

// checkBuild says why an operator may not run a build.
func (a *API) checkBuild(ctx context.Context, s *store.Snapshot, caller authz.Caller, query url.Values) error {
	if len(query["t"]) == 0 {
		return model.Invalidf("a build without a tag needs the role admin")
	}
	for _, tag := range query["t"] {
		if err := checkBuildTag(s, caller.Scope, tag); err != nil {
			return err
		}
		if a.images.IsPulled(ctx, tag) {
			return model.Invalidf("replacing the pulled image %s needs the role admin: choose another name", tag)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if at := slices.IndexFunc(query[name], func(value string) bool { return !isOpenBuildOption(name, value) }); at >= 0 {
			return model.Invalidf("the build option %s=%.60s needs the role admin: leave it out", name, query[name][at])
		}
	}
	return nil
}

// isOpenBuildOption reports whether a parameter of a build gives no access to the host.
func isOpenBuildOption(name, value string) bool {
	switch name {
	case "t", "dockerfile", "target", "platform", "q", "nocache", "pull", "rm", "forcerm", "buildargs", "labels", "cachefrom",
		"extrahosts", "shmsize", "memory", "memswap", "cpushares", "cpuperiod", "cpuquota":
		return true
	case "networkmode":
		return slices.Contains([]string{"", "default", "bridge", "none"}, value)
	case "version":
		return value == "" || value == "1"
	case "remote", "session", "buildid", "cgroupparent", "cpusetcpus", "cpusetmems":
		return value == ""
	}
	return slices.Contains([]string{"", "0", "null", "[]"}, value) // what clients send for an unset option
}

// checkBuildTag says why an operator with a scope may not give a name to an image.
func checkBuildTag(s *store.Snapshot, scope users.Scope, tag string) error {
	named, err := reference.ParseNormalizedNamed(tag)
	if _, hasDigest := named.(reference.Digested); err != nil || hasDigest || reference.Domain(named) != "docker.io" {
		return model.Invalidf("building %.100q, which is not a name without a registry, needs the role admin", tag)
	}
	name := reference.FamiliarName(named)
	stack := stackOfBuild(s, scope, name)
	switch service := stack + "_x"; {
	case stack == "" || !scope.HoldsImage(name) || !scope.Holds(service):
		return model.Invalidf("building %s, which is not named after a stack in the scope, needs the role admin: name it STACK-SERVICE", name)
	case !slices.Contains(admissionrules.Of(s).Consents(service), containeropt.ConsentBuilds):
		return model.Invalidf("a build needs the role admin, unless an admin runs `skep allow builds --stack %s`", stack)
	}
	for service := range s.Services() {
		usesName := slices.ContainsFunc(imagespec.ImagesOf(service.GetSpec().GetTask().GetContainer()), func(image string) bool {
			used, err := reference.ParseNormalizedNamed(image)
			return err == nil && used.Name() == named.Name()
		})
		if usesName && !stackname.Contains(stack, model.NameOf(service)) {
			return model.Invalidf("building %s, which a service outside stack %s uses, needs the role admin: choose another name", name, stack)
		}
	}
	return nil
}

// stackOfBuild returns the stack after which an image is named, or "".
func stackOfBuild(s *store.Snapshot, scope users.Scope, name string) string {
	known := slices.Concat(users.Stacks(s), scope.Stacks())
	rules := admissionrules.Of(s)
	if rule, _ := admissionrules.ForConsent(containeropt.ConsentBuilds); rules.Setting(rule.Name) != nil {
		known = append(known, rules.Setting(rule.Name).GetExcept()...)
	}
	for service := range s.Services() {
		known = append(known, stackname.FromLabel(service.GetSpec().GetAnnotations()))
	}
	stack := stackname.ImageOwner(name, known)
	if stack == "" { // a new one
		stack = name[:max(0, strings.LastIndexAny(name, "_-/"))]
	}
	return stack
}
