package authz

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// TestGate calls a route of each role with every role, and by a local socket.
func TestGate(t *testing.T) {
	log, err := audit.Open(audit.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- log.Run(ctx) }()
	a := New(Config{Audit: log})
	refused := 0
	update := &httpapi.Route{Pattern: "POST /services/{id}/update", Role: users.Operator}
	for route, admitted := range map[*httpapi.Route]string{
		{Pattern: "GET /logs", Role: users.Viewer}:                  "viewer operator admin",
		{Pattern: "GET /nodes", Role: users.Viewer, Auditors: true}: "auditor viewer operator admin",
		{Pattern: "GET /users", Role: users.Auditor}:                "auditor admin",
		{Pattern: "GET /key", Role: users.Admin}:                    "admin",
		update:                                                      "operator admin",
	} {
		method := route.Method()
		for _, role := range []users.Role{users.NoRole, users.Auditor, users.Viewer, users.Operator, users.Admin} {
			r := httptest.NewRequest(method, "https://x/x", nil)
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{certOf("c", "skep-"+role.String())}}
			r.TLS.VerifiedChains = [][]*x509.Certificate{r.TLS.PeerCertificates}
			_, _, err := a.Gate(r, route)
			if want := strings.Contains(admitted, role.String()); (err == nil) != want || err != nil && model.KindOf(err) != model.Denied {
				t.Errorf("%s calls %s: %v", role, route.Pattern, err)
			}
			if err != nil {
				refused++
			}
		}
		r := httptest.NewRequest(method, "http://x/x", nil)
		if _, _, err := a.Gate(r.WithContext(WithPeer(r.Context(), "uid=0")), route); err != nil {
			t.Errorf("root calls %s: %v", route.Pattern, err)
		}
	}
	r := httptest.NewRequest(http.MethodPost, "https://x/x", nil)
	r.SetPathValue("id", "thing")
	_, leave, err := a.Gate(r.WithContext(WithPeer(r.Context(), "uid=0")), update)
	if err != nil {
		t.Fatal(err)
	}
	leave(409, nil)
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	report, err := audit.Verify(log.Dir(), nil)
	if err != nil || report.Records+int(report.Skipped) < refused {
		t.Errorf("%d refusals, the log has %+v, %v", refused, report, err)
	}
	last, err := audit.Read(log.Dir(), 1)
	if err != nil || len(last) != 1 {
		t.Fatal(last, err)
	}
	got := last[0]
	if got.Who != "uid=0" || got.Role != "admin" || got.What != "POST /services/{id}/update" ||
		got.Object != "thing" || got.Outcome != audit.Failed || got.Status != 409 {
		t.Errorf("%+v", got)
	}
}
