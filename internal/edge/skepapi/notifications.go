package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
)

func (a *API) notificationEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/notifications", Role: users.Auditor,
			Summary: "listed the notification targets",
			Doc:     "Lists the targets of notifications, without their URLs and keys.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.ListTargets, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/notifications", Role: users.Admin, MaxBody: mediumBody,
			Summary: "added a notification target",
			Doc:     "Adds a target of notifications.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.AddTarget, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/notifications/{name}", Role: users.Admin,
			Summary: "changed notification target",
			Doc:     "Changes whether a target receives the verdicts of deployments.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.UpdateTarget, func(r *http.Request, req *skepv1.UpdateTargetRequest) {
			req.Name = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/notifications/{name}/rotate", Role: users.Admin, MaxBody: mediumBody,
			Summary: "replaced a credential of notification target",
			Doc:     "Replaces the URLs or the signing key of a target and keeps its settings, as `skep notify rotate`.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.RotateTarget, func(r *http.Request, req *skepv1.RotateTargetRequest) {
			req.Name = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/notifications/{name}", Role: users.Admin,
			Summary: "removed notification target",
			Doc:     "Removes a target and its undelivered messages.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.RemoveTarget, func(r *http.Request, req *skepv1.RemoveTargetRequest) {
			req.Name = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/notifications-note", Role: users.Admin,
			Summary: "dismissed the note about notifications",
			Doc:     "Ends the note of the status about a swarm that has no target.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.DismissNote, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/notifications/{name}/test", Role: users.Admin,
			Summary: "tested notification target",
			Doc:     "Sends a test message and a heartbeat to a target, and fails unless they are accepted.",
		}, skepv1.NewNotificationsClient, skepv1.NotificationsClient.TestTarget, func(r *http.Request, req *skepv1.TestTargetRequest) {
			req.Name = r.PathValue("name")
		}),
	}
}
