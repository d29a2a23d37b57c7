package insight

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/signatures"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SummarizeServices returns the rows of `skep ls` for the newest state.
func (i *Server) SummarizeServices(ctx context.Context, req *skepv1.SummarizeServicesRequest) (*skepv1.SummarizeServicesResponse, error) {
	s, err := i.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	records, observed := servicesOf(s, req.GetStack()), i.Observations()
	byID := make(map[string]*api.Service, len(records))
	for _, record := range records {
		byID[record.GetId()] = record
	}
	in := health.Input{State: s, Observed: observed, Extra: signatures.Problems(s, slices.Values(records))}
	resp := new(skepv1.SummarizeServicesResponse)
	for _, o := range health.Services(in, records, nowOf(observed)) {
		record := byID[o.GetId()]
		if task := record.GetSpec().GetTask(); task.GetContainer() != nil && imagespec.PluginOf(task) == nil {
			resp.Services = append(resp.Services, summarize(record, o))
		}
	}
	return resp, nil
}

// servicesOf returns the services whose label names exactly a stack, as Docker's filter does, or all for "".
func servicesOf(s *store.Snapshot, stack string) []*api.Service {
	if stack == "" {
		return slices.Collect(s.Services())
	}
	return slices.DeleteFunc(slices.Collect(s.ServicesOfStack(stack)), func(v *api.Service) bool {
		return stackname.FromLabel(v.GetSpec().GetAnnotations()) != stack
	})
}

func summarize(record *api.Service, o *skepv1.ServiceOverview) *skepv1.ServiceSummary {
	spec, published := record.GetSpec(), record.GetEndpoint().GetPorts()
	if len(published) == 0 {
		published = spec.GetEndpoint().GetPorts()
	}
	image, _, _ := strings.Cut(spec.GetTask().GetContainer().GetImage(), "@")
	return &skepv1.ServiceSummary{
		Id: o.GetId(), Name: o.GetName(), Mode: o.GetMode(), Health: o.GetHealth(),
		Desired: o.GetDesired(), Running: o.GetRunning(), Failed: o.GetFailed(),
		Image: image, Ports: ports.Describe(published, spec.GetAnnotations().GetLabels()),
	}
}
