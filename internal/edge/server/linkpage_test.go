package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestPageOfLink(t *testing.T) {
	named := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "admin.example"}}
	hooks := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "admin.example", HooksOnly: true}}
	for _, c := range []struct {
		settings              *skepv1.HTTPSSettings
		addr, role, connected string
		host                  string
		port                  uint32
		want                  string
	}{
		{named, "", "viewer", "m1", "", 0, "https://admin.example/ [] 0 [] <nil>"},
		{named, ":8443", "operator", "", "Admin.example", 0, "https://admin.example/ [] 0 [] <nil>"},
		{named, "", "admin", "", "", 0, "https://admin.example/ [] 0 [at https://admin.example, an admin has only the rights of an operator"},
		{named, ":8443", "admin", "", "admin.example", 443, "https://admin.example/ [] 0 [at "},
		{named, ":8443", "admin", "", "", 0, "https://10.0.0.1:8443/ [] 8443 [browsers warn"},
		{named, ":8443", "viewer", "m1", "m2", 0, "https://m2:8443/ [] 8443"},
		{named, ":8443", "viewer", "", "admin.example", 8443, "https://admin.example:8443/ [] 8443"},
		{named, "", "viewer", "", "m2", 0, "only at https://admin.example: remove --manager"},
		{hooks, "", "viewer", "", "", 0, "first run `skep ui serve NAME`"},
		{nil, ":8443", "viewer", "m1", "", 0, "https://m1:8443/ [10.0.0.1] 8443"},
		{nil, "10.0.0.1:8443", "viewer", "m1", "", 0, "https://10.0.0.1:8443/ [] 8443"},
		{nil, ":8443", "viewer", "10.0.0.1", "", 0, "https://10.0.0.1:8443/ [] 8443"},
		{nil, ":8443", "viewer", "", "proxy", 443, "https://proxy:443/ [] 0"},
	} {
		b := &browsers{users: newUserServer(&Config{UIAddr: c.addr})}
		page, err := b.Page(c.settings, c.role, &skepv1.CertificateRequest{Host: c.host, Port: c.port, Connected: c.connected, Manager: "10.0.0.1"})
		if got := fmt.Sprintln(page.URL, page.OtherHosts, page.Port, page.Warnings, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
