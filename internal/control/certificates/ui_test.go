package certificates

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// serveUI sets the name of the web UI, or removes it for "".
func (w *world) serveUI(host string) *skepv1.ServeUIResponse {
	w.t.Helper()
	req := new(skepv1.ServeUIRequest)
	if host != "" {
		req.Ui = &skepv1.UISettings{Host: host}
	}
	resp, err := w.admin.ServeUI(w.t.Context(), req)
	w.must(resp, err)
	return resp
}

// A name passes from a route to the web UI and back, and has another key each time.
func TestUIKeyIsNeverShared(t *testing.T) {
	inWorld(t, func(w *world) {
		var keys [][]byte
		wantNewKey := func(what string) {
			w.pass(time.Minute)
			key := certs.Records().Get(w.state.View(), shop).GetCurrent().GetKey()
			if len(key) == 0 || bytes.Contains(bytes.Join(keys, nil), key) {
				w.t.Fatalf("%s has no new key: %s", what, w.problems())
			}
			keys = append(keys, key)
		}
		w.route("web", shop)
		wantNewKey("the route")
		w.remove("web")
		for _, wait := range []time.Duration{0, 60 * 24 * time.Hour} {
			w.pass(wait)
			_, err := w.admin.ServeUI(w.t.Context(), &skepv1.ServeUIRequest{Ui: &skepv1.UISettings{Host: shop}})
			if err == nil || !strings.Contains(err.Error(), "routing nodes have had the key") {
				w.t.Fatalf("after %s, the name of a former route gives %v", wait, err)
			}
		}
		w.pass(32 * 24 * time.Hour)
		w.serveUI(shop)
		wantNewKey("the web UI")
		w.renew("")
		wantNewKey("the renewal")
		w.pass(70 * 24 * time.Hour)
		wantNewKey("the regular renewal")
		w.route("web", shop) // as after an automatic rollback, which is not admitted
		if leaf, _ := w.served(shop); leaf != nil {
			w.t.Error("routers get the certificate of the web UI")
		}
		w.serveUI("")
		wantNewKey("the route after the web UI")
		w.valid(shop)
	})
}

func TestUIProblems(t *testing.T) {
	inWorld(t, func(w *world) {
		worker := fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_READY)
		worker.Status.Addr = "192.0.2.2"
		w.update(func(tx *store.Tx) error { return tx.Create(worker) })
		w.records(shop)
		if caa := w.serveUI(shop).GetCaa(); !strings.Contains(caa, "; accounturi=https://") {
			w.t.Errorf("the CAA record is %q", caa)
		}
		w.pass(time.Minute)
		w.wantProblem("the web UI at " + shop + " has no valid certificate")
		w.point(shop, nodeAddress)
		w.pass(10 * time.Minute)
		w.wantProblem()
		for address, want := range map[string]bool{"192.0.2.2": true, "192.0.2.3": false} {
			w.records(shop, "A "+nodeAddress, "A "+address)
			w.pass(2 * time.Minute)
			got := strings.Join(health.Evaluate(health.Input{State: w.state.View()}, trueTime()).GetProblems(), "\n")
			if strings.Contains(got, "resolves to worker hostn2 (192.0.2.2)") != want {
				w.t.Errorf("with the address %s, the problems are %q", address, got)
			}
		}
	})
}
