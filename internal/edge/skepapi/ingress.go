package skepapi

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
)

func (a *API) ingressIPv6Endpoint() Endpoint {
	return forward(a, Endpoint{
		Pattern: "POST /skep/v1/networks/enable-ipv6", Role: users.Admin,
		Summary: "enabled IPv6 on the ingress network",
		Doc:     "Adds IPv6 to the ingress network, as `skep net enable-ipv6`. Repeat it until nothing is pending.",
	}, skepv1.NewIngressClient, skepv1.IngressClient.EnableIngressIPv6, nil)
}
