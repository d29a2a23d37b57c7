package routemap

import (
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// putMaintenance reads the current state of a maintenance record, which may have been removed. It returns the IDs of the
// services whose records must be rebuilt.
func (m *Map) putMaintenance(s *store.Snapshot, r *api.Resource) (serviceIDs []string) {
	stack := stackname.Key(strings.TrimPrefix(model.NameOf(r), model.MaintenanceKind+"/"))
	stored := maintenance.Records().Get(s, stack)
	var page *skepv1.MaintenancePage
	if len(stored.GetPage()) > 0 {
		page = &skepv1.MaintenancePage{Stack: stack, Content: stored.GetPage(), Type: stored.GetPageType()}
	}
	m.pages.put(stack, page)
	delete(m.maintenance, stack)
	if stored != nil {
		stored.Page = nil
		m.maintenance[stack] = stored
	}
	for id := range m.services.byKey {
		if m.table.Site(id).Stack == stack {
			serviceIDs = append(serviceIDs, id)
		}
	}
	return serviceIDs
}

// withMaintenance completes the record of a service whose stack may be in maintenance. The tasks then move to where an
// older router does not look, so that it cannot serve the site.
func (m *Map) withMaintenance(r *skepv1.RoutedService, stack string) *skepv1.RoutedService {
	if stored := m.maintenance[stack]; stored != nil {
		r.Maintenance = &skepv1.RouteMaintenance{Stack: stack, Allow: stored.GetAllow(), Tasks: r.GetTasks(), OnDemand: r.GetOnDemand()}
		r.Tasks, r.OnDemand = nil, false
	}
	return r
}
