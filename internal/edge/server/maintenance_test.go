package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/sim/clitest"
)

const publishedShop = `services:
  web: {image: app:1, ports: ["8080:80"], deploy: {replicas: 0}}
`

func TestOperatorsSwitchTheMaintenanceOfTheirStacks(t *testing.T) {
	s := newTeams(t)
	s.deploy(publishedShop)
	s.setUser("vera", "viewer", "shop", "vera")
	page := strings.Repeat("x", maintenance.MaxPageBytes)
	on := &skepv1.SetMaintenanceRequest{Stack: "shop", On: true, Allow: []string{"192.0.2.7"}, Page: []byte(page)}
	off := &skepv1.SetMaintenanceRequest{Stack: "shop"}
	for _, req := range []*skepv1.SetMaintenanceRequest{on, off} {
		for _, user := range []string{"bert", "vera"} {
			if _, err := s.skep.SetMaintenance(s.as(user), req); err == nil || !strings.Contains(err.Error(), "permission denied") {
				t.Errorf("%s: %v", user, err)
			}
		}
		for _, changes := range []bool{true, false} {
			resp := must[*skepv1.SetMaintenanceResponse](t)(s.skep.SetMaintenance(s.as("anna"), req))
			if m := resp.GetMaintenance(); resp.GetChanged() != changes || (m != nil) != req.GetOn() || len(m.GetPage()) > 0 {
				t.Errorf("on is %t: %.300v", req.GetOn(), resp)
			}
		}
	}
	var events []string
	for _, e := range timeline.List(s.d.state.View(), timeline.Query{Stack: "shop", Text: "maintenance"}) {
		events = append(events, e.GetType())
		if !strings.Contains(e.GetWho(), "anna") {
			t.Errorf("the event lacks its author: %v", e)
		}
	}
	if !slices.Equal(events, []string{"maintenance-ended", "maintenance-began"}) {
		t.Errorf("events: %q", events)
	}
	for user, want := range map[string]int{"vera": 2, "bert": 0} {
		o := skepclient.ChangesOptions{Text: "with a page of 524288 bytes, allowing 192.0.2.7"}
		if got := must[*skepclient.Changes](t)(s.skep.SearchChanges(s.as(user), o)).Records; len(got) != want {
			t.Errorf("%s finds these changes: %+v", user, got)
		}
	}
}

func TestMaintenanceCommand(t *testing.T) {
	c := newCommandLine(t)
	c.deploy(publishedShop)
	page := filepath.Join(t.TempDir(), "page.html")
	if err := os.WriteFile(page, []byte("<h1>Soon</h1>"), 0o600); err != nil {
		t.Fatal(err)
	}
	want := func(args string, texts ...string) {
		t.Helper()
		out, err := clitest.Run(t, c.host, strings.Fields("maintenance "+args)...)
		if err != nil {
			out += "error: " + err.Error()
		}
		for _, text := range texts {
			if !strings.Contains(out, text) {
				t.Errorf("skep maintenance %s does not print %q:\n%s", args, text, out)
			}
		}
	}
	want("on shpo", "error: ", "there is no stack shpo")
	want("on shop --allow office", "error: ", `"office" is not an IP address`)
	want("on shop --page "+os.DevNull, "error: ", "the page is empty")
	want("off shop", "Stack shop is not in maintenance")
	want("on shop --allow 192.0.2.9/24 --page "+page, "192.0.2.0/24 still reach", "stay open: 8080->80/tcp (shop_web)", "has no HTTPS route")

	t.Log("It outlasts the stack, and a deployment says so.")
	c.remove("shop_web")
	if out := c.start(publishedShop)(); strings.Contains(out, "error: ") {
		t.Fatal(out)
	}
	if warnings := c.summary().GetWarnings(); !strings.Contains(strings.Join(warnings, "\n"), "stack shop is in maintenance") {
		t.Errorf("the summary has the warnings %q", warnings)
	}
	if got := maintenance.Records().Get(c.d.state.View(), "shop"); string(got.GetPage()) != "<h1>Soon</h1>" {
		t.Errorf("the record: %v", got)
	}
	c.remove("shop_web")
	want("off shop", "no longer in maintenance")
}
