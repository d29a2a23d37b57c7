package rollback

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

const letsMoreIn = "rolling it back would let more clients in"

// keepSettings gives the steps of a plan the current settings that protect a service or its data.
func (sc *scope) keepSettings(p *Plan) {
	for _, step := range p.Steps {
		if step.Writes && step.Spec != nil {
			now := step.Service.GetSpec()
			sc.edit(p, step, func(k keeper) {
				k.keepGuards(now)
				k.keepAddresses(now)
				k.keepBackups(now)
			})
		}
	}
	for _, step := range p.Steps {
		sc.keepGuardedRoutes(p, step)
	}
	for _, step := range p.Steps {
		if check := routesOf(step.Spec).Auth; check.Enabled() && (step.Stays || len(step.Kept) > 0) {
			sc.keepAuthServer(p, check)
		}
	}
}

// edit lets a keeper change the spec of a step.
func (sc *scope) edit(p *Plan, step *Step, keep func(keeper)) {
	k := keeper{plan: p, step: step, spec: model.Clone(step.Spec)}
	if k.labels() == nil {
		k.spec.Annotations.Labels = map[string]string{}
	}
	keep(k)
	if len(step.Kept) == 0 {
		return
	}
	step.Spec = k.spec
	if step.Service != nil {
		sc.compare(step)
	}
}

// keeper edits the spec that one step writes.
type keeper struct {
	plan *Plan
	step *Step
	spec *api.ServiceSpec
}

func (k keeper) labels() map[string]string { return k.spec.GetAnnotations().GetLabels() }

// note names a setting that stays, once.
func (k keeper) note(setting, reason string) {
	kept := &skepv1.KeptService{Name: setting + " of " + k.step.Name, Reason: reason, NeedsConsent: true}
	if slices.ContainsFunc(k.step.Kept, func(other *skepv1.KeptService) bool { return other.GetName() == kept.GetName() }) {
		return
	}
	k.step.Kept, k.plan.Kept = append(k.step.Kept, kept), append(k.plan.Kept, kept)
	note := "it keeps " + setting + ", because " + reason
	if len(k.step.Kept) > 1 { // the last note names the command
		k.step.Notes = slices.Insert(k.step.Notes, len(k.step.Notes)-1, note)
		return
	}
	k.step.Notes = append(k.step.Notes, note+"; "+k.plan.howToAccept())
}

// isBelow reports whether a key is a label, or one of its options.
func isBelow(key, label string) bool { return key == label || strings.HasPrefix(key, label+".") }

func (k keeper) deleteLabels(label string) {
	maps.DeleteFunc(k.labels(), func(key, _ string) bool { return isBelow(key, label) })
}

// copyLabels replaces a label and its options by those of another spec.
func (k keeper) copyLabels(from *api.ServiceSpec, label string) {
	k.deleteLabels(label)
	for key, value := range from.GetAnnotations().GetLabels() {
		if isBelow(key, label) {
			k.labels()[key] = value
		}
	}
}

func routesOf(spec *api.ServiceSpec) routes.Spec {
	parsed, _ := routes.Parse(spec.GetAnnotations().GetLabels()) // invalid labels have no routes
	return parsed
}

// weakerGuards says which guards of one service admit clients that those of another refuse.
type weakerGuards struct{ allowList, password, auth bool }

func compareGuards(then, now routes.Spec) weakerGuards {
	passesMore := then.PassPreflight && !now.PassPreflight
	isSameCheck := then.Auth.Address() == now.Auth.Address() && then.Auth.Query == now.Auth.Query
	return weakerGuards{
		allowList: len(now.Allow) > 0 && (!isWithin(then.Allow, now.Allow) || !covers(then.AllowPaths, now.AllowPaths)),
		password:  now.Users != "" && (then.Users != now.Users || passesMore || !covers(then.UsersPaths, now.UsersPaths)),
		auth:      now.Auth.Enabled() && (!isSameCheck || !covers(then.Auth.Paths, now.Auth.Paths)),
	}
}

// keepGuards keeps the guards of a current spec that admit fewer clients than the restored ones.
func (k keeper) keepGuards(current *api.ServiceSpec) {
	then := routesOf(k.spec)
	if len(then.Routes) == 0 {
		return
	}
	keep := func(name, label string, excluded ...string) {
		for _, other := range append(excluded, routes.AuthServerLabel) { // these cannot be combined
			k.deleteLabels(other)
		}
		k.copyLabels(current, label)
		k.note(name, letsMoreIn)
	}
	weaker := compareGuards(then, routesOf(current))
	if weaker.allowList {
		keep("the allow-list", routes.AllowLabel)
	}
	if weaker.password {
		keep("the password", routes.UsersLabel, routes.AuthLabel)
	}
	if weaker.auth {
		keep("the forward authentication", routes.AuthLabel, routes.UsersLabel)
	}
}

// isWithin reports whether an allow-list admits only clients that another admits. An empty one admits all.
func isWithin(list, other []netip.Prefix) bool {
	return len(list) > 0 && !slices.ContainsFunc(list, func(p netip.Prefix) bool {
		return !slices.ContainsFunc(other, func(wider netip.Prefix) bool { return wider.Bits() <= p.Bits() && wider.Contains(p.Addr()) })
	})
}

// covers reports whether a guard for some paths applies wherever one for others does. An empty list stands for all paths.
func covers(paths, others []string) bool {
	isCovered := func(other string) bool {
		return slices.ContainsFunc(paths, func(path string) bool { return strings.HasPrefix(other+"/", strings.TrimSuffix(path, "/")+"/") })
	}
	if len(others) == 0 {
		others = []string{"/"}
	}
	return len(paths) == 0 || !slices.ContainsFunc(others, func(other string) bool { return !isCovered(other) })
}

// keepAuthServer keeps the service that answers a forward authentication, if it would no longer do so, and what it needs.
func (sc *scope) keepAuthServer(p *Plan, check routes.Auth) {
	answers := func(spec *api.ServiceSpec) bool {
		site := routesOf(spec)
		return site.AuthServer && slices.ContainsFunc(site.Routes, func(r *skepv1.Route) bool {
			return r.GetHost() == check.Host || r.GetHost() == routes.WildcardFor(check.Host)
		})
	}
	for _, server := range p.Steps {
		if !server.Writes || !answers(server.Service.GetSpec()) || answers(server.Spec) {
			continue
		}
		p.keepUnlessAccepted(server, "it answers a forward authentication that stays")
		needed := deployments.DependenciesOf(sc.s, sc.Stack).Needs(server.Name)
		for _, step := range p.Steps {
			if step.Writes && step.Spec == nil && slices.Contains(needed, step.Name) {
				p.keepUnlessAccepted(step, "service "+server.Name+" depends on it")
			}
		}
	}
}

// keepAddresses keeps the addresses of the published ports that the restored spec would open on others.
func (k keeper) keepAddresses(current *api.ServiceSpec) {
	now, _ := ports.ReadBindings(current.GetAnnotations().GetLabels()) // an invalid label publishes nothing
	then, err := ports.ReadBindings(k.labels())
	if len(now) == 0 || err != nil {
		return
	}
	bindings, isKept := ports.Bindings{}, false
	for _, port := range k.spec.GetEndpoint().GetPorts() {
		addresses := then[ports.Of(port)]
		if bound := boundPort(current, now, port); bound != nil && !isAmong(addresses, now[ports.Of(bound)]) {
			port.PublishedPort, port.PublishMode = bound.GetPublishedPort(), bound.GetPublishMode()
			addresses, isKept = now[ports.Of(bound)], true
		}
		if len(addresses) > 0 {
			bindings[ports.Of(port)] = addresses
		}
	}
	if !isKept {
		return
	}
	k.labels()[netspec.PublishAddressLabel] = bindings.Label()
	if maps.EqualFunc(bindings, now, slices.Equal) { // as the user has written it
		k.copyLabels(current, netspec.PublishAddressLabel)
	}
	k.note("the address of a port", letsMoreIn)
}

// boundPort returns the port of a current spec that has the number or the target of an earlier one. It returns nil if
// there is none, or if one of them is open on all addresses.
func boundPort(current *api.ServiceSpec, bindings ports.Bindings, earlier *api.PortConfig) (found *api.PortConfig) {
	for _, port := range current.GetEndpoint().GetPorts() {
		hasTarget := port.GetProtocol() == earlier.GetProtocol() && port.GetTargetPort() == earlier.GetTargetPort()
		switch hasNumber := ports.Of(port) == ports.Of(earlier) && earlier.GetPublishedPort() != 0; {
		case hasNumber && bindings[ports.Of(port)] != nil:
			return port
		case !hasTarget && !hasNumber:
		case bindings[ports.Of(port)] == nil:
			return nil
		default:
			found = port
		}
	}
	return found
}

// isAmong reports whether a port with some addresses is open only on others, and on the loopback. None stands for all.
func isAmong(addresses, others []netip.Addr) bool {
	return len(addresses) > 0 && !slices.ContainsFunc(addresses, func(a netip.Addr) bool {
		return !a.IsLoopback() && !slices.Contains(others, a)
	})
}

// keepBackups keeps the labels for backups and standbys that the restored spec lacks, if that has any data.
func (k keeper) keepBackups(current *api.ServiceSpec) {
	if !volumespec.HasWritableMount(k.spec.GetTask()) {
		return
	}
	for _, group := range []struct{ label, name string }{
		{volumespec.BackupLabel, "the backups"}, {volumespec.StandbyIntervalLabel, "the standby"},
	} {
		now := current.GetAnnotations().GetLabels()
		lacks := func(key string) bool {
			return isBelow(key, group.label) && (k.labels()[key] == "" || key == group.label && k.labels()[key] == volumespec.BackupOff)
		}
		// The options of two revisions may exclude each other, so all are those of the current one.
		if now[group.label] != volumespec.BackupOff && slices.ContainsFunc(slices.Collect(maps.Keys(now)), lacks) {
			k.copyLabels(current, group.label)
			k.note(group.name, "the earlier labels protect less of its data")
		}
	}
}
