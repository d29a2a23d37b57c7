package server_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/stackname"
)

// TestPagesHideVariables checks that only users who may change a service get the values of its variables from the web UI.
func TestPagesHideVariables(t *testing.T) {
	b, c, _ := withPages(t)
	spec := simpleService("shop_web", 1)
	spec.Labels, spec.TaskTemplate.ContainerSpec.Env = map[string]string{stackname.Label: "shop"}, []string{"PASSWORD=sesame"}
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}))
	for role, want := range map[string]int{"operator": http.StatusOK, "viewer": http.StatusForbidden, "auditor": http.StatusForbidden} {
		b.role = role
		for _, action := range []string{"edit", "environment"} {
			status, page, _ := b.do("POST", "plan", url.Values{"action": {action}, "stack": {"shop"}, "service": {"shop_web"}})
			if status != want || strings.Contains(page, "sesame") != (want == http.StatusOK) {
				t.Errorf("%s as %s: %d %s", action, role, status, page)
			}
		}
		for _, view := range []string{"service?name=shop_web", "stack?name=shop", "compare?name=shop_web"} {
			if _, page, _ := b.do("GET", view, nil); strings.Contains(page, "sesame") {
				t.Errorf("%s shows the value to the role %s", view, role)
			}
		}
	}
}
