package httpsadmin

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestScopedUser checks that a user renews, and sees the problems of, only the hosts in the scope.
func TestScopedUser(t *testing.T) { synctest.Test(t, testScopedUser) } // a request waits for a feature level

func testScopedUser(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	h := New(state, rand.Reader)
	_, err := h.RenewCertificates(anna, &skepv1.RenewCertificatesRequest{All: true})
	wantError(t, err, codes.FailedPrecondition, "HTTPS is not enabled")
	enable(t, h, &request{HttpPort: new(uint32(8080))})
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		p := swarmpolicy.Read(tx.Snapshot())
		err := tx.Create(fixture.Overlay("net", "net"))
		for _, stack := range []string{"shop", "blog", "gone"} {
			host := stack + ".example.com"
			p.Hosts = append(p.Hosts, &skepv1.HostGrant{Host: host, Stack: stack})
			record := &skepv1.HostCertificate{
				Host: host, Current: &skepv1.HostCertificate_Issued{Key: []byte("key")}, Failure: &skepv1.HostCertificate_Failure{Text: "no luck"},
			}
			err = errors.Join(err, certs.Records().Put(tx, rand.Reader, host, record))
			if stack != "gone" {
				err = errors.Join(err, tx.Create(routed(stack+"_site", host)))
			}
		}
		return errors.Join(err, swarmpolicy.Write(tx, rand.Reader, p, "admin"))
	}); err != nil {
		t.Fatal(err)
	}
	record := func(stack string) *skepv1.HostCertificate {
		return certs.Records().Get(state.View(), stack+".example.com")
	}

	_, err = h.RenewCertificates(anna, &skepv1.RenewCertificatesRequest{Host: "blog.example.com"})
	wantError(t, err, codes.NotFound, "no service has a route for blog.example.com")
	for _, req := range []*skepv1.RenewCertificatesRequest{{Host: "Shop.Example.com."}, {All: true}} {
		if resp, err := h.RenewCertificates(anna, req); err != nil || len(resp.GetCertificates()) != 1 {
			t.Fatalf("%v: got %v, %v", req, resp, err)
		}
	}
	if !record("shop").GetRequested() || record("blog").GetRequested() || record("gone").GetCurrent() == nil {
		t.Error("the requests of a scoped user did not change exactly that user's host")
	}
	view, err := txn.New(state).Read(anna)
	if err != nil {
		t.Fatal(err)
	}
	problems := strings.Join(health.Evaluate(health.Input{State: view}, time.Now()).GetProblems(), "\n")
	if !strings.Contains(problems, "shop.example.com has no valid certificate") || strings.Contains(problems, "blog") {
		t.Errorf("a scoped user sees:\n%s", problems)
	}

	if _, err := h.RenewCertificates(t.Context(), &skepv1.RenewCertificatesRequest{All: true}); err != nil {
		t.Fatal(err)
	}
	if !record("blog").GetRequested() || record("gone").GetCurrent() != nil {
		t.Error("an admin's request for all hosts has left a key in use")
	}
}
