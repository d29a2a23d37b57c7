package ui_test

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestMaintenanceSwitch(t *testing.T) {
	b, site, sent := newShop(t), ofShop("site"), new(skepv1.SetMaintenanceRequest)
	site.Spec.Annotations.Labels[routes.Label] = "shop.test"
	b.change(t, func(tx *store.Tx) error { return tx.Create(site) })
	answer := new(skepv1.SetMaintenanceResponse)
	b.serve("POST /skep/v1/stacks/{name}/maintenance", sent, func(*http.Request) (proto.Message, error) { return answer, nil })
	wantTexts(t, b.page(t, "stack?name=shop"), "do-maintenance-shop", "!In maintenance")

	form := url.Values{"action": {"maintenance"}, "stack": {"shop"}, "allow": {"office"}}
	wantTexts(t, b.plan(t, form), "is not an IP address", "!plan-apply")
	form.Set("allow", "192.0.2.7, 198.51.100.0/24")
	wantTexts(t, b.plan(t, form), "skep maintenance on shop --allow 192.0.2.7/32 --allow 198.51.100.0/24")
	b.wantRedirect(t, form, "stack?name=shop")
	wantRequest(t, &skepv1.SetMaintenanceRequest{Stack: "shop", On: true, Allow: []string{"192.0.2.7", "198.51.100.0/24"}}, sent)

	b.change(t, func(tx *store.Tx) error {
		return maintenance.Records().Put(tx, rand.Reader, "shop", &skepv1.StackMaintenance{Stack: "shop"})
	})
	wantTexts(t, b.page(t, "stack?name=shop"), "In maintenance", "do-endmaintenance-shop", "!do-maintenance-shop")
	form = url.Values{"action": {"endmaintenance"}, "stack": {"shop"}}
	wantTexts(t, b.plan(t, form), "skep maintenance off shop")
	b.wantRedirect(t, form, "stack?name=shop")
	wantRequest(t, &skepv1.SetMaintenanceRequest{Stack: "shop"}, sent)

	answer.UnconfirmedNodes = []string{"w1"}
	_, _, page := b.request(t, "apply", form)
	wantTexts(t, page, "visitors may not see it on w1")
}
