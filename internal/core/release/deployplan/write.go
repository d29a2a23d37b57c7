package deployplan

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Operation is what a Write does. Its value is the verb in an error.
type Operation string

// The values of Operation.
const (
	Create Operation = "create"
	Update Operation = "update"
	// Refresh stores the credentials and the defaults of a service, and restarts no task.
	Refresh Operation = "refresh"
	Remove  Operation = "remove"
)

// Write is a change to a service, which is made with the permissions of the deployment's user.
type Write struct {
	Operation Operation
	Name      string
	// Service is the one that the decision was based on, or nil for Create.
	Service *api.Service
	// Spec is nil for Remove. It may refer to networks by name, and belongs to the caller.
	Spec *api.ServiceSpec
	// RegistryAuth has the credentials for its image, encoded as for the header X-Registry-Auth, or is "".
	RegistryAuth string
}

// IsStale reports whether the service has changed since the decision. A failure of the write then says nothing.
func (w *Write) IsStale(s *store.Snapshot) bool {
	now := s.Service(s.IDByName(model.Services, w.Name))
	return now.GetMeta().GetVersion().GetIndex() != w.Service.GetMeta().GetVersion().GetIndex()
}

// NewDefaults returns the value of workload.DefaultsLabel in the spec if the service has another one, and otherwise nil.
func (w *Write) NewDefaults() *string {
	if value := defaultsOf(w.Spec); value != defaultsOf(w.Service.GetSpec()) {
		return &value
	}
	return nil
}

func (d *decision) write(w *Write) { d.plan.Writes = append(d.plan.Writes, w) }
