package httpsadmin

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestMaintenanceNamesWhatItDoesNotCover(t *testing.T) {
	router := func(id, version, level string, state api.NodeStatus_State) *api.Node {
		n := fixture.SkepNode(id, api.NodeRole_WORKER, version, level)
		n.Description.Hostname, n.Description.Engine.Labels[routespec.RouterLabel], n.Status = id, "true", &api.NodeStatus{State: state}
		return n
	}
	web, stray := routed("shop_web", "shop.test"), routed("stray", "stray.test")
	web.Spec.Annotations.Labels[stackname.Label], stray.Spec.Annotations.Labels[stackname.Label] = "shop", "shop"
	h, _, state := newServer(t, web, stray, router("old", "1.2.0", "22", api.NodeStatus_READY),
		router("lost", "1.3.0", "23", api.NodeStatus_DOWN), router("slow", "1.3.0", "23", api.NodeStatus_READY))
	_, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 8443})
	})
	if err != nil {
		t.Fatal(err)
	}
	h.ConfirmRouters = func(_ context.Context, index uint64) ([]string, error) {
		if index != state.View().Index() {
			return nil, errors.New("it waits for another state")
		}
		return []string{"slow"}, nil
	}
	for _, changes := range []bool{true, false} {
		resp, err := h.SetMaintenance(t.Context(), &skepv1.SetMaintenanceRequest{Stack: "SHOP", On: true})
		if err != nil || resp.GetChanged() != changes || resp.GetMaintenance().GetStack() != "shop" ||
			!slices.Equal(resp.GetUrls(), []string{"https://shop.test:8443"}) || !slices.Equal(resp.GetUnconfirmedNodes(), []string{"slow"}) {
			t.Fatalf("%v, %v", resp, err)
		}
		for _, want := range []string{"service stray stay open", "Skep on old is older", "keep lost out of DNS"} {
			if !strings.Contains(strings.Join(resp.GetWarnings(), "\n"), want) {
				t.Errorf("the warnings %q lack %q", resp.GetWarnings(), want)
			}
		}
	}
}
