package server_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/platform/audit"
)

func TestSearchChanges(t *testing.T) {
	s := newTeams(t)
	s.deploy(oldShop)
	add := func(who, object, outcome, reason string) {
		s.log.Add(audit.Record{Who: who, From: "203.0.113.9", What: "POST /services/{id}/update", Object: object, Outcome: outcome, Reason: reason})
	}
	add("user Carl", s.service("shop_web").GetId(), audit.Done, "")
	add("user Carl", "shop_web", audit.Refused, "over the quota")
	add("user Carl", "shop_web", audit.Begun, "")
	for range 200 {
		add("daemon", "blog_web", audit.Done, "")
	}
	type options = skepclient.ChangesOptions
	for name, tt := range map[string]struct {
		user string
		o    options
		want int
	}{
		"who":               {"", options{Who: "cARL"}, 3},
		"users only":        {"", options{Text: "/update", UsersOnly: true}, 2},
		"summary and name":  {"", options{Text: "Updated service SHOP_web", Outcome: audit.Done}, 1},
		"id":                {"", options{Text: s.service("shop_web").GetId(), Who: "carl"}, 1},
		"reason":            {"", options{Text: "quota"}, 1},
		"before":            {"", options{Before: time.Now().Add(-time.Hour)}, 0},
		"full page of team": {"anna", options{Tail: 2}, 2},
		"hidden record":     {"anna", options{Text: "quota"}, 0},
		"hidden address":    {"anna", options{Text: "203.0.113"}, 0},
		"other team":        {"bert", options{Text: "shop"}, 0},
	} {
		ctx := t.Context()
		if tt.user != "" {
			ctx = s.as(tt.user)
		}
		got := must[*skepclient.Changes](t)(s.skep.SearchChanges(ctx, tt.o)).Records
		if len(got) != tt.want || tt.user != "" && slices.ContainsFunc(got, func(c skepclient.Change) bool { return c.From != "" }) {
			t.Errorf("%s: want %d records, got %+v", name, tt.want, got)
		}
	}
	if _, err := s.skep.SearchChanges(t.Context(), options{Outcome: "good"}); err == nil {
		t.Error("an unknown outcome is accepted")
	}
}

func TestChangesOfStack(t *testing.T) {
	s := newTeams(t)
	const exec = "POST /containers/{name...}/exec"
	for _, r := range []audit.Record{
		{What: "POST /services/{id}/update", Object: "shop_web", Time: time.Now().Add(-2 * time.Hour)},
		{What: "POST /skep/v1/variables/{name}", Object: "shop", Time: time.Now().Add(-3 * time.Hour)},
		{What: "POST /services/{id}/update", Object: "shopping_web"},
		{What: exec, Object: "c1", Service: "shop_web", Change: "command: login secret"},
		{What: "POST /exec/{id}/start", Object: "e1", Service: "shop_web"},
		{What: exec, Object: "c2", Service: "blog_web"},
	} {
		r.Who, r.Outcome = "user carl", audit.Done
		s.log.Add(r)
	}
	lastHour := time.Now().Add(-time.Hour).Format(time.RFC3339)
	for _, tt := range []struct {
		user, since string
		want        []string // objects and changes
	}{
		{"", "", []string{"shop", "shop_web", "c1command: login secret"}},
		{"", lastHour, []string{"c1command: login secret"}},
		{"anna", lastHour, []string{"c1"}},
		{"bert", "", nil},
	} {
		ctx := t.Context()
		if tt.user != "" {
			ctx = s.as(tt.user)
		}
		var got []string
		o := skepclient.ChangesOptions{Stack: "shop", Since: tt.since, Who: "carl"}
		for _, c := range must[*skepclient.Changes](t)(s.skep.SearchChanges(ctx, o)).Records {
			got = append(got, c.Object+c.Change)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

// Pages hold each record once, also if records have the same time or the clock was set back.
func TestPagesOfChanges(t *testing.T) {
	s := newTeams(t)
	const records = 100
	for i := range records {
		at := time.Date(2026, 1, 1, 0, 0, i*7%40, 1, time.UTC)
		s.log.Add(audit.Record{Time: at, Who: "user carl", What: "POST /swarm/update", Object: strconv.Itoa(i), Outcome: audit.Done})
	}
	seen, o := map[string]bool{}, skepclient.ChangesOptions{Tail: 7, Who: "carl"}
	for len(seen) < records {
		page := must[*skepclient.Changes](t)(s.skep.SearchChanges(t.Context(), o)).Records
		if len(page) < min(o.Tail, records-len(seen)) || len(page) > o.Tail+2 {
			t.Fatalf("a page of %d records after %d", len(page), len(seen))
		}
		for _, c := range page {
			if seen[c.Object] {
				t.Fatalf("record %s is repeated", c.Object)
			}
			seen[c.Object] = true
		}
		o.Before = page[0].Time
	}
}
