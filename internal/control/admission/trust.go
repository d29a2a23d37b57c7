package admission

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkTrust rejects a service whose image lacks a required signature. old is nil for a new service.
// An existing service may still be changed outside its task spec, such as by scaling, which replaces no tasks.
func checkTrust(_ context.Context, s *store.Snapshot, old, service *api.Service) error {
	spec := service.GetSpec()
	if old != nil && proto.Equal(model.TemplateOf(old.GetSpec()), model.TemplateOf(spec)) {
		return nil
	}
	for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
		if why := signatures.Refuses(s, spec.GetAnnotations().GetName(), image); why != "" {
			return model.Errorf(model.Denied, "service %s: %s", spec.GetAnnotations().GetName(), why)
		}
	}
	return nil
}
