package skepapi

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) httpsEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/enable", Role: users.Admin, MaxBody: keysBody,
			Summary: "enabled HTTPS",
			Doc:     "Enables the HTTPS router, and changes the settings that the request has.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.EnableHTTPS, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/disable", Role: users.Admin,
			Summary: "disabled HTTPS",
			Doc:     "Stops the HTTPS router and releases its ports. Settings and certificates are kept.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.DisableHTTPS, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/renew", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "requested a certificate for",
			Doc:     "Requests a new certificate for one host or for all, without waiting for it.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.RenewCertificates, func(r *http.Request, req *skepv1.RenewCertificatesRequest) {
			authz.SetObject(r.Context(), cmp.Or(req.GetHost(), "all hosts"))
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/account", Role: users.Admin,
			Summary: "changed the key of the ACME account",
			Doc:     "Gives the ACME account a new key, or replaces the account.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.RenewAccount, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/https/ui", Role: users.Admin,
			Summary: "looked at the name of the web UI",
			Doc:     "Describes the name at which managers serve the web UI.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.ServeUI, func(_ *http.Request, req *skepv1.ServeUIRequest) { req.DryRun = true }),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/ui", Role: users.Admin,
			Summary: "set the name of the web UI to",
			Doc:     "Replaces the settings with which managers serve the web UI at a name. Without `ui`, they stop.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.ServeUI, func(r *http.Request, req *skepv1.ServeUIRequest) {
			authz.SetObject(r.Context(), cmp.Or(req.GetUi().GetHost(), "none"))
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/https/root", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Returns the root certificate of the local authority for `.localhost`, `.test` and `.internal`.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.GetLocalRoot, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/https/root", Role: users.Admin,
			Summary: "replaced the local authority",
			Doc:     "Replaces the local authority and the certificates that it has issued, and returns the new root certificate.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.RotateLocalRoot, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/maintenance", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: largeBody,
			Summary: "switched the maintenance of stack",
			Doc: "Begins or ends the maintenance of a stack, during which its routes respond with status 503. " +
				"It waits up to 10 seconds for the routers, and names the nodes that have not confirmed the change.",
		}, skepv1.NewHTTPSClient, skepv1.HTTPSClient.SetMaintenance, func(r *http.Request, req *skepv1.SetMaintenanceRequest) {
			req.Stack = r.PathValue("name")
			authz.SetChange(r.Context(), describeMaintenance(req))
		}),
	}
}

// describeMaintenance summarizes a request for the audit log.
func describeMaintenance(req *skepv1.SetMaintenanceRequest) string {
	if !req.GetOn() {
		return "off"
	}
	text := "on"
	if size := len(req.GetPage()); size > 0 {
		text += fmt.Sprintf(", with a page of %d bytes", size)
	}
	if len(req.GetAllow()) > 0 {
		text += fmt.Sprintf(", allowing %.500s", strings.Join(req.GetAllow(), ", "))
	}
	return text
}
