package releases

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Differ returns the differences between two specs of a service.
type Differ func(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange

// DifferFor returns the Differ for those who may read commands and the options of drivers, or for the others.
func DifferFor(readsValues bool) Differ {
	if readsValues {
		return settingChanges
	}
	return redactedChanges
}

// callersDiffer returns the Differ for the user of a call.
func callersDiffer(ctx context.Context, s *store.Snapshot) Differ {
	access, err := users.AccessOf(s, wire.PrincipalOf(ctx))
	return DifferFor(err == nil && access.Role.ReadsValues())
}

// redactedChanges names the same settings as settingChanges, but has only the values that redact.Settings keeps.
func redactedChanges(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange {
	visible := map[string]*skepv1.SettingChange{}
	for _, c := range settingChanges(s, redact.Settings(from), redact.Settings(to)) {
		visible[c.GetWhat()] = c
	}
	shown := func(value, redacted string) string {
		if value != "" && (redacted == "" || redacted == redact.Hidden) {
			return "set" // as for a variable
		}
		return redacted
	}
	list := settingChanges(s, from, to)
	for _, c := range list {
		c.From, c.To = shown(c.GetFrom(), visible[c.GetWhat()].GetFrom()), shown(c.GetTo(), visible[c.GetWhat()].GetTo())
	}
	return list
}
