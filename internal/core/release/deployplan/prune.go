package deployplan

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

// omitted returns the services that the stack had when the deployment began, and that are not in its files.
func (d *decision) omitted() (list []*api.Service) {
	for s := range d.State.ServicesOfStack(d.Stack) {
		isLater := s.GetMeta().GetCreatedAt().AsTime().After(d.run.GetStarted().AsTime())
		if !isLater && deployments.Omits(d.run, s) {
			list = append(list, s)
		}
	}
	return list
}

// obsolete returns the services that the deployment has yet to remove.
func (d *decision) obsolete() []*api.Service {
	if !d.run.GetOptions().GetPrune() {
		return nil
	}
	return d.omitted()
}

// remove removes some services, and reports whether there are any.
func (d *decision) remove(list []*api.Service) bool {
	for _, s := range list {
		d.write(&Write{Operation: Remove, Name: model.NameOf(s), Service: s})
	}
	return len(list) > 0
}

// removeReplaced removes the obsolete services that a service takes over from, and reports whether there are any.
func (d *decision) removeReplaced(s *service) bool {
	if s.GetUnchanged() {
		return false
	}
	return d.remove(slices.DeleteFunc(d.obsolete(), func(old *api.Service) bool {
		takesOver := d.successor(old) == s || s.gains(exclusive, exclusive(old.GetSpec()))
		return !takesOver || d.servesUntilHandover(old, s)
	}))
}

// makeRoom removes the obsolete services that no other replaces, or else all. It reports whether there are any.
func (d *decision) makeRoom() bool {
	all := d.obsolete()
	final := slices.DeleteFunc(slices.Clone(all), func(old *api.Service) bool { return d.successor(old) != nil })
	return d.remove(final) || d.remove(all)
}

// reserves reports whether a service reserves resources of its nodes.
func reserves(s *api.Service) bool {
	r := s.GetSpec().GetTask().GetResources().GetReservations()
	return r.GetNanoCpus() > 0 || r.GetMemoryBytes() > 0 || len(r.GetGeneric()) > 0
}

// successor returns the first service that takes over a writable mount, a port or a route of an obsolete one, or else its
// program. It returns nil if none does.
func (d *decision) successor(old *api.Service) *service {
	for _, of := range []func(*api.ServiceSpec) []string{exclusive, program} {
		had := of(old.GetSpec())
		for _, s := range d.memory.services {
			if s.gains(of, had) {
				return s
			}
		}
	}
	return nil
}

// gains reports whether the deployment gives a service one of the listed things, as a function describes them.
func (s *service) gains(of func(*api.ServiceSpec) []string, list []string) bool {
	lacked := map[string]bool{}
	for _, thing := range list {
		lacked[thing] = true
	}
	for _, thing := range of(s.before) {
		delete(lacked, thing)
	}
	return slices.ContainsFunc(of(s.spec), func(thing string) bool { return lacked[thing] })
}

// program describes what a service runs.
func program(spec *api.ServiceSpec) []string {
	c := spec.GetTask().GetContainer()
	if c == nil {
		return nil
	}
	return []string{fmt.Sprintf("%s %q %q", imagecopies.WithoutTag(c.GetImage()), c.GetCommand(), c.GetArgs())}
}

// exclusive describes what two services may be unable to have at once: writable mounts, ports and routes.
func exclusive(spec *api.ServiceSpec) []string {
	list := mountsAndPorts(spec)
	https, _ := routes.Parse(spec.GetAnnotations().GetLabels()) // invalid labels have no routes
	for _, route := range https.Routes {
		list = append(list, "route "+routes.Address(route))
	}
	return list
}

func mountsAndPorts(spec *api.ServiceSpec) (list []string) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if m.GetSource() != "" && !m.GetReadonly() && !strings.HasSuffix(m.GetSource(), ".sock") {
			list = append(list, "mount "+path.Clean(m.GetSource()))
		}
	}
	for _, port := range spec.GetEndpoint().GetPorts() {
		if port.GetPublishedPort() != 0 {
			list = append(list, fmt.Sprint("port ", port.GetPublishedPort()))
		}
	}
	return list
}

// hasRouteSuccessors reports whether the services of the deployment take all routes of one that is not in the files.
func (d *decision) hasRouteSuccessors(old *api.Service) bool {
	var labels []map[string]string
	for _, s := range d.memory.services {
		labels = append(labels, s.spec.GetAnnotations().GetLabels())
	}
	takesRoutes := gitsource.TakesRoutes(d.Stack, d.run.GetPerson().GetWho(), d.run.GetOptions().GetPrune())
	return takesRoutes && routes.AreTaken(old.GetSpec().GetAnnotations().GetLabels(), labels)
}

// servesUntilHandover reports whether an obsolete service can run beside the one that takes its routes.
func (d *decision) servesUntilHandover(old *api.Service, successor *service) bool {
	return d.hasRouteSuccessors(old) && !reserves(old) && !successor.gains(mountsAndPorts, mountsAndPorts(old.GetSpec()))
}

// handOverRoutes takes the routes from the services that have successors, unless the deployment removes them anyway. It
// first waits for all rollouts, because the rollback after a failure could not return the routes. It reports whether it
// is done.
func (d *decision) handOverRoutes() (isDone bool) {
	const key = "handover"
	list := slices.DeleteFunc(d.omitted(), func(old *api.Service) bool { return !d.hasRouteSuccessors(old) })
	if len(list) == 0 {
		return true
	}
	v, isKnown := d.memory.awaited[key]
	if !isKnown {
		_, v = d.awaitReported(wait{key: key, watches: d.watches()})
		d.remember(key, v)
	}
	if v.IsMissed() {
		d.fail(v.With(deployments.NewFailure(deployments.CodeRoutesKept, model.NameOf(list[0]))))
	}
	if !v.IsReached() || d.run.GetOptions().GetPrune() {
		return v.IsReached()
	}
	for _, old := range list {
		spec := model.Clone(old.GetSpec())
		routes.DeleteLabels(spec.GetAnnotations().GetLabels())
		d.write(&Write{Operation: Update, Name: model.NameOf(old), Service: old, Spec: spec})
	}
	return false
}
