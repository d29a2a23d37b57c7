package idp_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/idp"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

func TestKeyRotationAndOutage(t *testing.T) {
	p, v := fakeidp.New(t), new(idp.Verifier)
	verify := func(token string, after time.Duration, want string) {
		t.Helper()
		_, err := v.Verify(t.Context(), p.Spec("p", ""), token, time.Now().Add(after))
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "error page") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	const valid, unreachable = "<nil>", "cannot read the keys of provider p"
	first := p.Sign(fakeidp.GitLab("a"))
	verify(first, 0, valid)
	p.Rotate()
	verify(first, 6*time.Minute, "failed to verify id token signature") // although no token has shown the new key

	second := p.Sign(fakeidp.GitLab("a"))
	p.Down.Store(true)
	verify(second, 6*time.Minute, valid)
	verify(second, 12*time.Minute, unreachable)
	p.Rotate()
	third := p.Sign(fakeidp.GitLab("a"))
	verify(third, 6*time.Minute, unreachable)
	p.Down.Store(false)
	verify(third, 12*time.Minute, valid)
}

func TestInvalidTokensDoNotFloodTheProvider(t *testing.T) {
	p, v := fakeidp.New(t), new(idp.Verifier)
	token, began := p.Sign(fakeidp.GitLab("a")), time.Now()
	p.Rotate()
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for time.Since(began) < 500*time.Millisecond {
				if _, err := v.Verify(t.Context(), p.Spec("p", ""), token, began); err == nil {
					t.Error("a withdrawn key is valid")
				}
			}
		})
	}
	clients.Wait()
	if n, limit := p.Requests.Load(), 11+int64(time.Since(began).Seconds()); n > limit {
		t.Errorf("the provider got %d requests, want at most %d", n, limit)
	}
}

func TestCheck(t *testing.T) {
	p := fakeidp.New(t)
	plain := strings.Replace(p.Issuer, "https", "http", 1)
	p.Mux.Handle("/redirect/", http.RedirectHandler(plain, http.StatusFound))
	p.Mux.HandleFunc("/plain/", func(w http.ResponseWriter, _ *http.Request) {
		p.Respond(w, map[string]string{"issuer": p.Issuer + "/plain", "jwks_uri": plain})
	})
	p.Mux.HandleFunc("/large/", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 2<<20)) })
	for path, want := range map[string]string{
		"": "<nil>", "/": "must be given exactly", "/redirect": "must use HTTPS", "/plain": "must use HTTPS", "/large": "too large", "/x": "404",
	} {
		_, err := idp.Check(t.Context(), &skepv1.IdentityProvider{Issuer: p.Issuer + path, Ca: p.CA})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
	_, err := idp.Check(t.Context(), &skepv1.IdentityProvider{Issuer: p.Issuer})
	if !strings.Contains(fmt.Sprint(err), "unknown authority") {
		t.Errorf("without its CA: %v", err)
	}
}
