package certificates

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/slow"
)

const year = 365 * day

func TestLocalNamesContactNoAuthority(t *testing.T) {
	inWorld(t, func(w *world) {
		hosts := []string{"localhost", "shop.localhost", "*.shop.test", "db.internal"}
		w.route("web", hosts...)
		for range 20 {
			w.pass(10 * day)
			for _, host := range hosts {
				w.valid(host)
			}
		}
		w.lead(5 * year)
		w.pass(time.Second)
		w.lead(0)
		w.pass(time.Second)
		if leaf := w.valid("localhost"); leaf.NotBefore.After(trueTime()) {
			w.t.Errorf("the certificate of a leader with a wrong clock is still served: valid from %s", leaf.NotBefore)
		}
		if w.wantProblem(); w.ca.requests > 0 {
			w.t.Errorf("the authority received %d requests", w.ca.requests)
		}

		w.point("db.internal", nodeAddress)
		w.enable(&skepv1.EnableHTTPSRequest{Internal: new(true)})
		w.pass(time.Minute)
		w.wantCount("db.internal", 1, 1)
		w.wantCount("shop.localhost", 0, 0)
		w.wantProblem("*.shop.test cannot be renewed", "a wildcard needs the DNS-01 challenge")
	})
}

func TestRetentionAndDisable(t *testing.T) {
	inWorld(t, func(w *world) {
		w.route("web", shop)
		w.pass(time.Minute)
		first := w.valid(shop)
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(New(Config{State: w.state}).Metrics())
		if got, err := registry.Gather(); err != nil || int64(got[0].GetMetric()[0].GetGauge().GetValue()) != first.NotAfter.Unix() {
			w.t.Errorf("the metrics are %v, %v", got, err)
		}
		for range 2 {
			w.remove("web")
			w.pass(29 * day)
			w.route("web", shop)
			w.pass(time.Minute)
		}
		w.wantCount(shop, 1, 1)

		w.must(w.admin.DisableHTTPS(w.t.Context(), &skepv1.DisableHTTPSRequest{Force: true}))
		w.pass(time.Minute)
		index, requests := w.state.View().Index(), w.ca.requests
		if w.pass(year); w.state.View().Index() != index || w.ca.requests != requests {
			w.t.Error("the controller works while HTTPS is disabled")
		}
		w.enable(new(skepv1.EnableHTTPSRequest))
		w.pass(time.Minute)
		w.valid(shop)

		w.remove("web")
		if w.pass(93 * day); certs.Records().Get(w.state.View(), shop) != nil {
			w.t.Error("the unused certificate is kept after it has expired")
		}
	})
}

// TestLeaderDiesAtEveryStep ends the term before and after each request, for each type of challenge.
func TestLeaderDiesAtEveryStep(t *testing.T) {
	for challenge, host := range map[string]string{certs.HTTP01: shop, certs.TLSALPN01: shop, certs.DNS01: "*.example.com"} {
		for step, killed := 1, true; killed; step++ {
			inWorld(t, func(w *world) {
				switch challenge {
				case certs.TLSALPN01:
					w.closePorts(certs.HTTP01)
				case certs.DNS01:
					w.enable(&skepv1.EnableHTTPSRequest{DnsServer: new("192.0.2.53"), Tsig: new("key:c2VjcmV0")})
				}
				calls := 0
				w.ca.set(func() {
					w.ca.intercept = func() bool {
						calls++
						if calls == step {
							w.kill()
						}
						return calls == step
					}
				})
				w.route("web", host)
				w.pass(time.Minute)
				killed = calls >= step
				w.lead(0)
				w.pass(time.Minute)
				w.valid(host)
				record := certs.Records().Get(w.state.View(), host)
				if _, issued := w.ca.count(host); issued != 1 || record.GetChallenge() != challenge || len(w.lookUp("_acme-challenge.example.com")) > 0 {
					w.t.Errorf("%s, step %d: %d certificates by %s, or a TXT record is left", challenge, step, issued, record.GetChallenge())
				}
				if !killed && step < 15 {
					w.t.Errorf("%s: an order has only %d steps", challenge, step)
				}
			})
		}
	}
}

func TestDNSArrivesLate(t *testing.T) {
	inWorld(t, func(w *world) {
		w.records(shop)
		w.route("web", shop)
		w.pass(10 * time.Minute)
		w.wantCount(shop, 0, 0)
		w.wantProblem("certificate-missing: service web: shop.example.com", "does not resolve", "next try in 50 minutes")

		w.point(shop, "203.0.113.9")
		w.records("example.com", `CAA 0 issue "other.example"`)
		w.pass(20 * time.Minute)
		w.wantCount(shop, 3, 0)
		w.wantProblem("http-01: the authority reports: 203.0.113.9: Timeout during connect", "tls-alpn-01: ", "CAA records of example.com",
			"no routing node is known by the address 203.0.113.9", "security group", "`skep https renew shop.example.com` or if DNS changes")

		w.point(shop, nodeAddress)
		w.pass(2 * time.Minute)
		w.wantCount(shop, 4, 1)
		w.wantProblem()
	})
}

func TestUnresolvedNameIsOrderedAfterAnHour(t *testing.T) {
	inWorld(t, func(w *world) {
		w.records(shop)
		w.route("web", shop)
		w.pass(61 * time.Minute)
		w.wantProblem("the authority reports: NXDOMAIN")
	})
}

// TestRequestsKeepTheLimits relies on the authority to report a limit that is exceeded.
func TestRequestsKeepTheLimits(t *testing.T) {
	inWorld(t, func(w *world) {
		w.closePorts(certs.HTTP01, certs.TLSALPN01)
		w.records(shop, "A "+nodeAddress, "AAAA 2001:db8::1")
		w.route("web", shop)
		for range 50 {
			w.pass(time.Minute)
			w.renew(shop)
		}
		w.wantCount(shop, 4, 0)
		w.wantProblem("4 validations failed within an hour", "remove the AAAA record")

		w.closePorts()
		w.pass(15 * time.Minute)
		first := w.valid(shop)
		for range 20 {
			w.renew("")
			w.pass(time.Hour)
		}
		if w.wantCount(shop, 8, 4); bytes.Equal(first.RawSubjectPublicKeyInfo, w.valid(shop).RawSubjectPublicKeyInfo) {
			w.t.Error("the key was not replaced")
		}
		w.ca.set(func() { w.ca.limitedUntil = trueTime().Add(9 * day) })
		w.pass(7 * day)
		w.renew(shop)
		w.wantProblem("certificate-renewal-failed", "too many certificates", "demands a wait", "valid until")
		w.pass(2*day + time.Minute)
		w.wantCount(shop, 9, 5)
	})
}

// TestFailingRenewalIsNotPaused relies on the authority to report too many failures in a row.
func TestFailingRenewalIsNotPaused(t *testing.T) {
	slow.Skip(t)
	inWorld(t, func(w *world) {
		w.route("web", shop)
		w.pass(time.Minute)
		w.closePorts(certs.HTTP01, certs.TLSALPN01)
		w.renew(shop)
		w.pass(89 * day)
		w.valid(shop)
		w.wantProblem("certificate-renewal-failed", "check that the authority can reach port 80 or 443")
		w.pass(2 * day)
		w.wantProblem("certificate-missing", "the certificate expired on")
		w.closePorts()
		w.pass(time.Hour)
		w.valid(shop)
	})
}

func TestFailingNamesLeaveRoomForOthers(t *testing.T) {
	slow.Skip(t)
	inWorld(t, func(w *world) {
		for i := range 80 {
			host := fmt.Sprintf("h%d.example.com", i)
			w.point(host, "203.0.113.9")
			w.route(fmt.Sprint("web", i), host)
		}
		w.ca.set(func() { w.ca.hangs = "h0.example.com" })
		w.pass(130 * time.Minute)
		w.route("web", shop)
		w.pass(30 * time.Second)
		w.valid(shop)
	})
}

func TestRenewal(t *testing.T) {
	for name, c := range map[string]struct {
		ari             bool
		lifetime, after time.Duration
	}{
		"window": {true, 90 * day, 60 * day}, "no window": {false, 90 * day, 60 * day}, "short-lived": {false, 160 * time.Hour, 80 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.ca.set(func() { w.ca.ari, w.ca.lifetime = c.ari, c.lifetime })
				w.route("web", shop)
				w.pass(c.after - time.Minute)
				w.wantCount(shop, 1, 1)
				w.pass(c.lifetime / 40)
				if w.wantCount(shop, 2, 2); (w.ca.orders[1].replaces != "") != c.ari {
					w.t.Errorf("the renewal replaces %q", w.ca.orders[1].replaces)
				}
			})
		})
	}
}

func TestMovedWindow(t *testing.T) {
	inWorld(t, func(w *world) {
		w.route("web", shop)
		w.pass(5*day + time.Hour)
		w.ca.set(func() { w.ca.moved = trueTime() })
		w.pass(10 * time.Hour)
		w.wantCount(shop, 1, 1) // not asked before Retry-After
		w.pass(2 * time.Hour)
		w.wantCount(shop, 2, 2)

		w.ca.set(func() { w.ca.moved = trueTime().Add(year) }) // every new certificate is due at once
		w.pass(day)
		w.wantCount(shop, 4, 4)
	})
}

func TestAuthorityChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		w.ca.set(func() { w.ca.down = true })
		w.route("web", shop)
		w.pass(time.Hour)
		w.wantProblem("certificate-missing", "cannot reach the authority", "connection refused")
		w.ca.set(func() { w.ca.down = false })
		w.renew(shop)
		w.pass(10 * time.Second)
		w.wantCount(shop, 1, 1)

		w.ca.set(func() { w.ca.accounts[0].key = "" }) // it has lost the account
		w.renew(shop)
		w.pass(5 * time.Minute)
		w.wantCount(shop, 2, 2)

		w.enable(&skepv1.EnableHTTPSRequest{Directory: new("https://other.example/directory")})
		w.valid(shop)
		w.pass(time.Minute)
		w.wantCount(shop, 3, 3)
		w.wantProblem()
	})
}

// TestTwoYears has outages of up to a week, leaders whose clocks are years off, and a name that never validates and whose
// DNS answer keeps changing.
func TestTwoYears(t *testing.T) {
	slow.Skip(t)
	inWorld(t, func(w *world) {
		const broken = "broken.example.com"
		random := rand.New(rand.NewPCG(1, 2))
		w.point("blog.example.com", nodeAddress)
		w.route("web", shop, "blog.example.com", broken)
		for d := range 730 {
			w.point(broken, fmt.Sprint("203.0.113.", random.IntN(250)))
			w.ca.set(func() {
				w.ca.down = d%23 > 15
				if d == 365 {
					w.ca.lifetime = 45 * day
				}
			})
			if random.IntN(5) == 0 {
				w.lead(time.Duration(random.IntN(11)-5) * year)
			}
			w.pass(day)
			w.valid(shop)
			w.valid("blog.example.com")
			if got := w.problems(); !w.ca.down && strings.Contains(got, shop) {
				w.t.Fatalf("day %d: %s", d, got)
			}
		}
		if _, issued := w.ca.count(shop); issued < 16 || issued > 20 {
			w.t.Errorf("%d certificates in two years, want one after each two thirds of a lifetime", issued)
		}
		if orders, _ := w.ca.count(broken); orders < 400 || orders > 800 {
			w.t.Errorf("%d orders for the broken name, want about one a day", orders)
		}
	})
}

func TestDNSChallengeFollowsAliases(t *testing.T) {
	inWorld(t, func(w *world) {
		w.records("_acme-challenge.example.com", "CNAME acme.example.org.")
		w.point("example.com", "10.0.0.1")
		w.enable(&skepv1.EnableHTTPSRequest{DnsServer: new("192.0.2.53"), Tsig: new("key:c2VjcmV0")})
		w.route("web", "*.example.com", "example.com", shop)
		w.pass(time.Minute)
		for host, want := range map[string]string{"*.example.com": certs.DNS01, "example.com": certs.DNS01, shop: certs.HTTP01} {
			if w.valid(host); certs.Records().Get(w.state.View(), host).GetChallenge() != want {
				w.t.Errorf("%s was not validated by %s", host, want)
			}
		}
		if left := w.lookUp("acme.example.org"); len(left) > 0 {
			w.t.Errorf("records are left: %v", left)
		}
	})
}

func TestDNSChallengeBelowWildcardAlias(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, name := range []string{"*.example.com", "_acme-challenge.example.com"} { // as a server answers for the wildcard
			w.records(name, "CNAME balancer.example.org.")
		}
		if got := (resolver{server: "192.0.2.53", send: w.exchange}).canonical(w.t.Context(), "_acme-challenge.example.com"); got != "_acme-challenge.example.com." {
			w.t.Errorf("the record is published at %s", got)
		}
		if got, err := (resolver{server: "192.0.2.53", send: w.exchange}).zone(w.t.Context(), "_acme-challenge.example.com."); got != "example.com." {
			w.t.Errorf("its zone is %q, error %v", got, err)
		}
	})
}

func TestAliasToAnotherTeamIsRefused(t *testing.T) {
	for target, refused := range map[string]bool{shop: true, "x." + shop: true, "_acme-challenge.example.com": false, "acme.example.com": false} {
		inWorld(t, func(w *world) {
			w.route("web", shop, "example.com")
			w.records("_acme-challenge.example.org", "CNAME "+target+".")
			h := newHost(&Controller{cfg: Config{State: w.state, Log: slog.New(slog.DiscardHandler), Exchange: w.exchange}},
				routes.ServedHost{Host: "*.example.org", Tenant: "blog"}, &skepv1.ACMESettings{Resolver: "192.0.2.53"}, nil)
			if name, err := h.challengeName(w.t.Context()); (err != nil) != refused || !refused && name != target+"." {
				w.t.Errorf("an alias of %s leads to %q, error %v", target, name, err)
			}
		})
	}
}

func TestPendingChallengeFallsBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.ca.set(func() { w.ca.leavesPending = true })
		w.closePorts(certs.HTTP01)
		w.route("web", shop)
		w.pass(7 * time.Minute)
		w.valid(shop)
	})
}

func TestLimitsOfAnotherAuthorityDoNotCount(t *testing.T) {
	inWorld(t, func(w *world) {
		w.route("web", shop)
		for range 4 {
			w.pass(time.Minute)
			w.renew(shop)
		}
		w.wantCount(shop, 4, 4)
		w.enable(&skepv1.EnableHTTPSRequest{Directory: new("https://production.example/directory")})
		w.pass(time.Minute)
		w.wantCount(shop, 5, 5)
	})
}

func TestNextChallengeRemovesLeftoverRecord(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuseRemovals(true)
		w.route("web", "*.example.com")
		w.enable(&skepv1.EnableHTTPSRequest{DnsServer: new("192.0.2.53"), Tsig: new("key:c2VjcmV0")})
		w.pass(time.Minute)
		w.refuseRemovals(false)
		w.renew("*.example.com")
		w.pass(time.Hour)
		if left := w.lookUp("_acme-challenge.example.com"); len(left) > 0 {
			w.t.Errorf("records are left: %v", left)
		}
	})
}

func TestFailedCleanupIsRepeated(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuseRemovals(true)
		w.route("web", "*.example.com")
		w.enable(&skepv1.EnableHTTPSRequest{DnsServer: new("192.0.2.53"), Tsig: new("key:c2VjcmV0")})
		w.pass(time.Hour)
		w.valid("*.example.com")
		w.wantProblem("certificate-setup", "_acme-challenge.example.com. is left from a challenge", "REFUSED")
		w.refuseRemovals(false)
		w.pass(10 * time.Minute)
		if w.wantProblem(); len(w.lookUp("_acme-challenge.example.com")) > 0 {
			w.t.Error("the record is left")
		}
	})
}

func TestRequestsLeaveRoomForOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.route("other", "*.example.org")
		w.enable(&skepv1.EnableHTTPSRequest{DnsJob: new("other")})
		w.remove("other") // so each order fails without a validation
		w.route("broken", "*.example.org")
		for range 400 {
			w.pass(5 * time.Second)
			w.renew("*.example.org")
		}
		w.route("web", shop)
		w.pass(30 * time.Second)
		w.valid(shop)
	})
}

func TestStagingIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.route("web", shop)
		w.pass(time.Minute)
		resp, err := w.admin.EnableHTTPS(w.t.Context(), &skepv1.EnableHTTPSRequest{Directory: new(certs.Staging)})
		if !strings.Contains(strings.Join(resp.GetWarnings(), ""), "replaces the certificates of all hosts (1)") {
			w.t.Errorf("warnings %q, error %v", resp.GetWarnings(), err)
		}
		w.pass(time.Minute)
		w.wantProblem("certificate-setup", "staging authority")
	})
}

func TestDNSJob(t *testing.T) {
	inWorld(t, func(w *world) {
		// finish ends the task of the job for an action, and returns its record and value.
		finish := func(action string, state api.TaskState) (record, value string) {
			w.t.Helper()
			w.pass(10 * time.Second)
			for job := range w.state.View().Services() {
				if env := job.GetSpec().GetTask().GetContainer().GetEnv(); slices.Contains(env, "SKEP_DNS_ACTION="+action) {
					w.update(func(tx *store.Tx) error {
						return tx.Create(fixture.Task("t"+job.GetId(), job.GetId(), 0, api.TaskState_COMPLETE, state))
					})
					return strings.TrimPrefix(env[1], "SKEP_DNS_RECORD="), strings.TrimPrefix(env[2], "SKEP_DNS_VALUE=")
				}
			}
			w.t.Fatalf("no job for %s: %s", action, w.problems())
			return "", ""
		}
		w.update(func(tx *store.Tx) error { return tx.Create(fixture.Service("hook", "hook")) })
		w.enable(&skepv1.EnableHTTPSRequest{DnsJob: new("hook")})
		w.route("web", "*.example.com")
		finish(present, api.TaskState_FAILED)
		finish(cleanup, api.TaskState_COMPLETE)
		w.wantProblem("cannot publish the record _acme-challenge.example.com.", "`skep logs hook-present-")

		w.pass(2 * time.Minute)
		record, value := finish(present, api.TaskState_COMPLETE)
		w.pass(time.Minute) // the provider is slow
		w.records(strings.TrimSuffix(record, "."), "TXT "+value)
		if _, removed := finish(cleanup, api.TaskState_COMPLETE); removed != value {
			w.t.Errorf("the job removes %q, want %q", removed, value)
		}
		w.pass(time.Second)
		if w.wantCount("*.example.com", 2, 1); w.state.View().Len(model.Services) != 2 {
			w.t.Error("a copy of the job is left")
		}
	})
}

func TestJobsOfOneRecordTakeTurns(t *testing.T) {
	inWorld(t, func(w *world) {
		w.update(func(tx *store.Tx) error { return tx.Create(fixture.Service("hook", "hook")) })
		w.enable(&skepv1.EnableHTTPSRequest{DnsJob: new("hook")})
		w.point("example.com", "10.0.0.1") // which no authority reaches
		w.route("web", "*.example.com", "example.com", "*.example.org")
		if w.pass(time.Minute); w.state.View().Len(model.Services) != 4 {
			w.t.Errorf("%d jobs run at once for two records", w.state.View().Len(model.Services)-2)
		}
	})
}
