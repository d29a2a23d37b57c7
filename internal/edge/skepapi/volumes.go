package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) volumeEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Lists which node holds the volumes of each slot.",
			Query: []Param{{"service", String, "Only this service."}},
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.ListSlotVolumes, func(r *http.Request, req *skepv1.ListSlotVolumesRequest) {
			req.Service = r.URL.Query().Get("service")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/assign", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "assigned volumes of service",
			Doc:     "Makes a slot use the volumes on a node.",
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.AssignVolumes, func(r *http.Request, req *skepv1.AssignVolumesRequest) {
			auditSlots(r, req.GetSelector())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/release", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "released volumes of service",
			Doc:     "Lets slots start on any node, without their data.",
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.ReleaseVolumes, auditSlots),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/dismiss", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "dismissed volume copies of service",
			Doc:     "Forgets the copies that slots have left on other nodes.",
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.DismissVolumes, auditSlots),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/protection", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Says whether services wait for their data by default.",
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.GetVolumeProtection, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/protection", Role: users.Admin,
			Summary: "set the protection of volumes",
			Doc:     "Sets whether services wait for their data by default.",
		}, skepv1.NewVolumesClient, skepv1.VolumesClient.SetVolumeProtection, func(r *http.Request, req *skepv1.SetVolumeProtectionRequest) {
			authz.SetObject(r.Context(), map[bool]string{true: "on", false: "off"}[req.GetOn()])
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/host-paths/find", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: largeBody,
			Summary: "looked for paths on the nodes",
			Doc:     "Says which nodes have the sources of some bind mounts. The caller must be allowed to mount them.",
		}, skepv1.NewHostPathsClient, skepv1.HostPathsClient.FindHostPaths, func(r *http.Request, _ *skepv1.FindHostPathsRequest) {
			authz.SetDryRun(r.Context(), true)
		}),
	}
}

func auditSlots(r *http.Request, slots *skepv1.SlotSelector) {
	authz.SetObject(r.Context(), slots.GetService())
}
