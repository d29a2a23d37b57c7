package server_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/authz"
)

func TestOnlySignInIsPublic(t *testing.T) {
	var public []string
	for _, route := range allRoutes(t).Routes() {
		if route.Public {
			public = append(public, route.Pattern)
		}
	}
	if !slices.Equal(public, []string{"POST /skep/v1/login"}) {
		t.Errorf("the public routes are %q", public)
	}
}

func TestLimitsOfSignIn(t *testing.T) {
	handler := authz.ForUsers(allRoutes(t))
	post := func(path, body string) int {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, strings.NewReader(body)))
		return w.Code
	}
	if status := post("/skep/v1/sso", "{}"); status != http.StatusForbidden {
		t.Errorf("an anonymous client adds a provider: status %d", status)
	}
	if status := post("/skep/v1/login", `{"token":"`+strings.Repeat("x", 32<<10)+`"}`); status != http.StatusRequestEntityTooLarge {
		t.Errorf("a large request has the status %d", status)
	}
	statuses := map[int]int{}
	for range 200 {
		statuses[post("/v1.44/skep/v1/login/", "text")]++
	}
	if statuses[http.StatusBadRequest] < 119 || statuses[http.StatusTooManyRequests] == 0 {
		t.Errorf("200 requests have the statuses %v", statuses)
	}
}
