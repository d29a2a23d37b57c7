package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file reads the services for the sources of problems. The records of a large swarm do not fit the CPU's caches, so
// each further pass over them costs more than most checks do.

// specFacts is what the sources need to know about the spec of a service.
type specFacts struct {
	hasBinds, hasTrackedData bool

	published []ports.Port
	badLabels []labels.BadValue
	// conflicts and openInputs are not set for Services, because they do not affect health.
	conflicts, openInputs []string
}

// read judges some services, and reads their routes and their data.
func (e *evaluation) read(records []*api.Service) {
	e.judged, e.labeled = make(map[*api.Service]*service, len(records)), map[string][]*service{}
	e.services = make([]*service, 0, len(records))
	checker, table, inputs := new(labels.Checker), claims.Of(e.State), admissionrules.NewInputChecker(e.State)
	stacks := map[string]bool{}
	for _, record := range records {
		v := e.service(record)
		v.facts = e.factsOf(v.record, checker, table, inputs)
		e.services, e.judged[record] = append(e.services, v), v
		stacks[stackname.FromLabel(v.record.GetSpec().GetAnnotations())] = true
		for key := range v.record.GetSpec().GetAnnotations().GetLabels() {
			if strings.HasPrefix(key, "skep.") {
				e.labeled[key] = append(e.labeled[key], v)
			}
		}
	}
	delete(stacks, "")
	e.stacks = slices.Sorted(maps.Keys(stacks))
	e.gitRecords = e.readGitRecords()
	store.SortBy(e.services, (*service).GetName, strings.Compare)
	mayHaveBoundData := func(v *service) bool {
		return v.facts.hasBinds && len(hostdirs.Binds(v.record.GetSpec().GetTask())) > 0
	}
	if slices.ContainsFunc(e.services, mayHaveBoundData) {
		e.binds = e.bindFindings()
	}
	if e.servicesOnly && len(records) < e.State.Len(model.Services) {
		e.sites, e.volumes = routes.SitesAround(e.State, records), volumes.SurveyOf(e.State, records...)
	} else {
		e.sites, e.volumes = routes.Sites(e.State), volumes.SurveyAll(e.State)
	}
	e.volumeRecords = e.volumes.Reader()
}

func (e *evaluation) factsOf(
	record *api.Service, checker *labels.Checker, table *claims.Table, inputs admissionrules.InputChecker,
) specFacts {
	spec := record.GetSpec()
	isBind := func(m *api.Mount) bool { return m.GetType() == api.Mount_BIND }
	f := specFacts{
		hasBinds: slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), isBind), hasTrackedData: volumes.Tracked(spec),
		published: ports.Published(record), badLabels: checker.BadValues(labels.Service, spec.GetAnnotations()),
	}
	if e.servicesOnly {
		return f
	}
	f.conflicts = table.Conflicts(record)
	if !e.State.Scoped() {
		f.openInputs = inputs.OpenInputs(spec)
	}
	return f
}

// withLabel returns the services that have one of Skep's labels, by name.
func (e *evaluation) withLabel(key string) []*service {
	slices.SortFunc(e.labeled[key], compareNames)
	return e.labeled[key]
}

func compareNames(a, b *service) int { return cmp.Compare(a.GetName(), b.GetName()) }
