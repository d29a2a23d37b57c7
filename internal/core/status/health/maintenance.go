package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// maintenanceNotes names the stacks that are in maintenance, including removed ones.
func maintenanceNotes(e *evaluation) (list []*skepv1.Problem) {
	records := maintenance.Records().List(e.State, "")
	if len(records) == 0 {
		return nil
	}
	older := maintenance.OlderRouters(e.State)
	for _, m := range records {
		note := &skepv1.Problem{
			Code: problemcode.Maintenance, Kind: OfSwarm, Names: []string{m.GetStack()}, Stack: m.GetStack(), Since: m.GetSince(),
			Text: maintenance.Describe(m), Command: "skep maintenance off " + m.GetStack(),
		}
		if older != "" {
			note.Text += ". " + older
		}
		list = append(list, note)
	}
	return list
}

// siteMaintenanceNotes describes the maintenance of a site's stack, if there is one.
func (e *evaluation) siteMaintenanceNotes(site routes.Site) []string {
	if m := maintenance.Of(e.State, site.Stack); m != nil {
		return []string{maintenance.Describe(m)}
	}
	return nil
}
