package certs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

func newView(account *skepv1.ACMEAccount, c routes.ServedHost) View {
	account.Url, account.Directory = "https://ca.example/account", LetsEncrypt
	return View{Claim: c, Settings: &skepv1.ACMESettings{Directory: LetsEncrypt}, Record: new(skepv1.HostCertificate), Account: account}
}

func TestBackoff(t *testing.T) {
	for name, c := range map[string]struct {
		failure   Failure
		challenge bool
		want      []int // minutes between attempts
	}{
		"outage":             {Failure{Outcome: Interrupted}, false, []int{2, 10, 30, 60, 60}},
		"Retry-After":        {Failure{Outcome: Interrupted, RetryAfter: 20 * time.Minute}, false, []int{20, 20, 30, 60}},
		"closed ports":       {Failure{Outcome: Invalid, Type: "connection"}, true, []int{0, 10, 50, 60, 60}},
		"no challenge helps": {Failure{Outcome: Invalid, Type: "caa"}, true, []int{2, 10, 48, 60}},
	} {
		v, now := newView(new(skepv1.ACMEAccount), routes.ServedHost{Host: "example.com"}), start()
		var got []int
		for range c.want {
			if v.Begin(nil, now); c.challenge {
				v.Record.Order.Challenge = v.Challenges()[0]
			}
			v.Failed(c.failure, now)
			wait := max(v.Next(now).Wake.Sub(now), 0)
			got, now = append(got, int(wait.Minutes())), now.Add(wait)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: waits of %v minutes, want %v", name, got, c.want)
		}
	}
}

func TestWeeklyLimit(t *testing.T) {
	account := new(skepv1.ACMEAccount)
	order := func(tenant string, now time.Time) View {
		v := newView(account, routes.ServedHost{Host: "example.com", Tenant: tenant, WeeklyLimit: 2})
		v.Begin(nil, now)
		return v
	}
	first := order("stack shop", start())
	order("stack shop", start().Add(day))
	now := start().Add(2 * day)
	if order("stack blog", now).Record.GetOrder() == nil {
		t.Error("the limit of one stack holds another")
	}
	third := order("stack shop", now)
	third.Request()
	if h := third.hold(now); !h.until.Equal(start().Add(week)) || !strings.Contains(h.reason, "stack shop has reached its limit of 2") {
		t.Errorf("the third name waits until %s: %q", h.until, h.reason)
	}
	if first.Failed(Failure{Outcome: Invalid}, start()); first.Next(now).Step != BeginOrder {
		t.Error("a retry counts as a new name")
	}
	third.Claim.WeeklyLimit = 3
	if third.Next(now).Step != BeginOrder {
		t.Error("a raised limit has no effect")
	}
}

func TestOrdersPerAccount(t *testing.T) {
	account, placed := new(skepv1.ACMEAccount), 0
	for i := range 400 {
		v := newView(account, routes.ServedHost{Host: fmt.Sprintf("h%d.example.com", i)})
		if v.Begin(nil, start()); v.Record.GetOrder() != nil {
			placed++
		} else if wake := v.Next(start()).Wake; !wake.Equal(start().Add(3 * time.Hour)) {
			t.Fatalf("order %d waits until %s", i, wake)
		}
	}
	if placed != 250 {
		t.Errorf("%d orders were placed at once", placed)
	}
}

func TestUnusableCertificateIsNotStored(t *testing.T) {
	keys := localKeys(t)
	v := newView(new(skepv1.ACMEAccount), routes.ServedHost{Host: "example.com"})
	good, _ := issue(t, keys, valid(start(), day, "example.com"))
	other, otherKey := issue(t, keys, valid(start(), day, "example.org"))
	expired, expiredKey := issue(t, keys, valid(start().Add(-week), day, "example.com"))
	for want, pair := range map[string][2][]byte{
		"does not belong": {good, otherKey}, "not for example.com": {other, otherKey}, "expired": {expired, expiredKey},
	} {
		if err := v.Obtained(pair[0], pair[1], start()); err == nil || !strings.Contains(err.Error(), want) || v.Record.GetCurrent() != nil {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
