package server_test

import (
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/skepapi"
)

// sendAs sends an empty JSON object with a user agent, and returns the status and the body of the response.
func sendAs(t *testing.T, s *httptest.Server, method, path, agent string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, s.URL+path, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", agent)
	resp, err := s.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func serveSwarm(t *testing.T) (*daemon, *httptest.Server) {
	t.Helper()
	d := newDaemon(t, false)
	if _, err := d.Init(t.Context(), swarm.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	return d, serve(t, d)
}

func TestOlderClientMayNotDeploy(t *testing.T) {
	const goDefault = "Go-http-client/1.1"
	_, s := serveSwarm(t)
	if status, body := sendAs(t, s, "POST", "/skep/v1/plan", goDefault); status == http.StatusUpgradeRequired {
		t.Errorf("a plan by another Go program: %s", body)
	}
	sendAs(t, s, "GET", "/_ping", "skep")
	for _, path := range []string{"/plan", "/stacks/shop/deployment", "/stacks/shop/return", "/services/web/return"} {
		if status, body := sendAs(t, s, "POST", "/skep/v1"+path, goDefault); status != http.StatusUpgradeRequired ||
			!strings.Contains(body, "upgrade it to Skep 1.3.0") {
			t.Errorf("%s by an older skep: %d %s", path, status, body)
		}
		for _, other := range []string{skepclient.UserAgent, "curl/8.5.0"} {
			if status, body := sendAs(t, s, "POST", "/skep/v1"+path, other); status == http.StatusUpgradeRequired {
				t.Errorf("%s by %v: %s", path, other, body)
			}
		}
	}
	if status, body := sendAs(t, s, "GET", "/skep/v1/overview", goDefault); status != http.StatusOK {
		t.Errorf("the status for an older skep: %d %s", status, body)
	}
}

func TestRequestsBeforeMigration(t *testing.T) {
	d, s := serveSwarm(t)
	if _, err := d.state.Update(t.Context(), func(tx *store.Tx) error { return tx.SetMigrations(rand.Reader, 0) }); err != nil {
		t.Fatal(err)
	}
	for request, isRefused := range map[string]bool{
		"POST /skep/v1/plan": true, "POST /skep/v1.3/variables/shop": true, "DELETE /skep/v1/git/shop": true,
		"GET /skep/v1/overview": false, "POST /skep/v1/backup/local": false, "POST /skep/v1/login": false, "POST /services/create": false,
	} {
		method, path, _ := strings.Cut(request, " ")
		status, body := sendAs(t, s, method, path, "curl/8.5.0")
		if got := status == http.StatusServiceUnavailable && strings.Contains(body, "the swarm is being upgraded"); got != isRefused {
			t.Errorf("%s: %d %s", request, status, body)
		}
	}
}

// A daemon of an earlier release has the endpoints, but only below /skep/v1.
func TestClientChangesNothingInOlderSwarm(t *testing.T) {
	var served []string
	router := httpapi.NewRouter(httpapi.Config{Log: slog.New(slog.DiscardHandler)})
	for _, route := range new(skepapi.API).Routes() {
		route.Handler = func(w http.ResponseWriter, _ *http.Request) error {
			served = append(served, route.Pattern)
			return httpapi.WriteJSON(w, http.StatusOK, struct{}{})
		}
		router.Add(route)
	}
	older := httptest.NewServer(router)
	defer older.Close()
	docker, err := client.New(client.WithHost("tcp://" + older.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	c := skepclient.New(docker)
	_, err = c.SetVariables(t.Context(), &skepv1.SetVariablesRequest{Stack: "shop"})
	if !errors.Is(err, skepclient.ErrNotSupported) || !strings.Contains(err.Error(), "skep nodes upgrade") {
		t.Errorf("a change: %v", err)
	}
	if _, err := c.Overview(t.Context()); err != nil {
		t.Errorf("a read: %v", err)
	}
	if _, err := c.StoreBackup(t.Context()); err != nil {
		t.Errorf("a backup: %v", err)
	}
	if !slices.Equal(served, []string{"GET /skep/v1/overview", "POST /skep/v1/backup/local"}) {
		t.Errorf("the daemon has served %q", served)
	}
}
