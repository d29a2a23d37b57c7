package health

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// ipv6Problems reports ports that are meant for IPv6 clients, while the ingress network has no IPv6.
func ipv6Problems(e *evaluation) []*skepv1.Problem {
	var services Groups
	for _, v := range e.withLabel(netspec.PublishAddressLabel) {
		if text := ports.WithoutIPv6(e.State, nil, v.record.GetSpec()); text != "" {
			services.Add(text, v.GetName(), time.Time{})
		}
	}
	return services.Problems(Type{problemcode.PortWithoutIPv6, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text + ": enable it", Command: netspec.EnableIPv6Command}
	})
}
