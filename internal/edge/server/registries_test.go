package server_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

// TestRegistries: the swarm keeps credentials that a registry accepts, and shows no password.
func TestRegistries(t *testing.T) {
	d := newDaemon(t, false)
	s := serveWithContainers(t, d)
	call := func(method, path, body string) (int, string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, s.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := s.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(text)
	}
	const right = `{"registry":"registry.test","username":"bee","password":"honey"}`
	const wrong = `{"registry":"registry.test","username":"bee","password":"wrong"}`
	if code, text := call("POST", "/skep/v1/registries", right); code != 503 {
		t.Errorf("without a swarm: %d %s", code, text)
	}
	if code, text := call("POST", "/swarm/init", "{}"); code != 200 {
		t.Fatal(text)
	}
	for _, step := range []struct {
		method, path, body string
		code               int
		has                string
	}{
		{"POST", "/auth", `{"username":"bee","password":"honey","serveraddress":"registry.test"}`, 200, `"Status":"Login Succeeded"`},
		{
			"POST", "/auth", `{"username":"bee","password":"wrong","serveraddress":"registry.test"}`, 401,
			"unauthorized: incorrect username or password",
		},
		{"POST", "/skep/v1/registries", wrong, 401, "incorrect username or password"},
		{"GET", "/skep/v1/registries", "", 200, `"logins":[]`},
		{"POST", "/skep/v1/registries?unchecked=1", wrong, 200, ""},
		{"POST", "/skep/v1/registries", right, 200, ""},
		{"GET", "/skep/v1/registries", "", 200, `"username":"bee"`},
		{"DELETE", "/skep/v1/registries/registry.test", "", 200, ""},
		{"DELETE", "/skep/v1/registries/registry.test", "", 404, "no credentials for registry registry.test"},
	} {
		code, text := call(step.method, step.path, step.body)
		if compact := strings.ReplaceAll(text, " ", ""); code != step.code || !strings.Contains(text, step.has) &&
			!strings.Contains(compact, step.has) || strings.Contains(text, "honey") {
			t.Errorf("%s %s: %d %s", step.method, step.path, code, text)
		}
	}
}
