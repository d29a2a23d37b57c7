package idtoken

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

const sample = "headerheader.payload_payload.signature-signature"

func TestRead(t *testing.T) {
	if got, err := Read(strings.NewReader("\n " + sample + "\r\n")); got != sample {
		t.Errorf("got %q, %v", got, err)
	}
	for _, text := range []string{"", "Bearer " + sample, sample + "\n" + sample, `{"value":"` + sample + `"}`, sample + strings.Repeat("x", maxBytes)} {
		if _, err := Read(strings.NewReader(text)); err == nil || strings.Contains(err.Error(), "payload") {
			t.Errorf("%.80q: %v", text, err)
		}
	}
}

func TestFromBrowser(t *testing.T) {
	for redirect, want := range map[string]string{
		"code=good":                     sample,
		"code=bad":                      "public client",
		"code=good&iss=https://example": "the response came from",
		"error=access_denied&error_description=<b>%1b": `"access_denied" ("<b>\x1b")`,
	} {
		t.Run(redirect, func(t *testing.T) {
			p := fakeidp.New(t)
			loopback, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer loopback.Close()
			var browser sync.WaitGroup
			defer browser.Wait()
			grant, err := FromBrowser(t.Context(), p.Spec("p", "skep"), "binding", loopback, func(link string) {
				_, text, _ := strings.Cut(link, "?")
				query, _ := url.ParseQuery(text)
				p.Mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
					hasVerifier := oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) == query.Get("code_challenge")
					if !hasVerifier || r.FormValue("code") != "good" || query.Get("nonce") != "binding" {
						w.WriteHeader(http.StatusBadRequest)
						return
					}
					p.Respond(w, map[string]string{"access_token": "unused", "id_token": sample})
				})
				browser.Go(func() {
					wantPage(t, query.Get("redirect_uri")+"?code=foreign&state=foreign", http.StatusBadRequest)
					wantPage(t, query.Get("redirect_uri")+"?"+redirect+"&state="+query.Get("state"), http.StatusOK)
				})
			})
			var req *skepv1.SignInRequest
			if err == nil {
				req, err = grant.Redeem(t.Context())
			}
			if !strings.Contains(fmt.Sprint(req.GetToken(), err), want) {
				t.Errorf("got %q, %v, want %s", req, err, want)
			}
		})
	}
}

func TestFromGitHubRetries(t *testing.T) {
	for status, want := range map[int]string{http.StatusBadGateway: sample, http.StatusForbidden: "id-token: write"} {
		var failed atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !failed.Swap(true) {
				w.WriteHeader(status)
			}
			fmt.Fprintf(w, `{"value": %q}`, sample)
		}))
		if token, err := FromGitHub(t.Context(), server.Client(), server.URL, "", "a"); !strings.Contains(fmt.Sprint(token, err), want) {
			t.Errorf("after status %d: got %q, %v, want %s", status, token, err, want)
		}
		server.Close()
	}
}

func wantPage(t *testing.T, link string, status int) {
	t.Helper()
	resp, err := http.Get(link)
	if err != nil {
		t.Error(err)
		return
	}
	defer resp.Body.Close()
	if page, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != status || strings.Contains(string(page), "<b>") {
		t.Errorf("%s: %d %s, %v", link, resp.StatusCode, page, err)
	}
}
