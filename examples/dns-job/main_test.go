package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
)

const challenge = "_acme-challenge.shop.example.com."

// api is the state of a mock: the zone example.com, whose only record set is that of challenge.
type api struct {
	// values are quoted, as all three APIs have them.
	values []string
	// readOnly makes the credentials insufficient for changes, and throttled is the number of changes that exceed the rate limit.
	readOnly  bool
	throttled int
}

func (a *api) throttle() bool {
	a.throttled--
	return a.throttled >= 0
}

// inMemory keeps requests from leaving the process.
type inMemory struct{ http.Handler }

func (m inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	m.ServeHTTP(w, r)
	response := w.Result()
	response.Request = r
	return response, nil
}

func TestProviders(t *testing.T) {
	for _, c := range []struct {
		provider, token string
		mock            func(*api) http.Handler
		denied          string
		retries         bool
	}{
		{"cloudflare", "token", cloudflareAPI, "Authentication error", false},
		{"route53", "KEYID:secret", route53API, "AccessDenied", true},
		{"hetzner", "token", hetznerAPI, "token_readonly", true},
	} {
		t.Run(c.provider, func(t *testing.T) {
			a := new(api)
			server, transport := httptest.NewServer(c.mock(a)), http.DefaultTransport
			defer server.Close()
			http.DefaultTransport = inMemory{c.mock(a)}
			defer func() { http.DefaultTransport = transport }()
			for key, value := range map[string]string{
				"AWS_ENDPOINT_URL": server.URL, "AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_PROFILE": "", "NO_PROXY": "*",
			} {
				t.Setenv(key, value)
			}
			job := func(token, zone, action, value string) error {
				env := map[string]string{"SKEP_DNS_ACTION": action, "SKEP_DNS_RECORD": challenge, "SKEP_DNS_VALUE": value}
				return run(t.Context(), []string{c.provider, "com", zone}, token, func(key string) string { return env[key] })
			}
			// A domain and its wildcard share the record, and each change may be repeated.
			for _, step := range []struct{ action, value, want string }{
				{"present", "one", `"one"`}, {"present", "two", `"one" "two"`}, {"cleanup", "one", `"two"`}, {"cleanup", "two", ""},
			} {
				for range 2 {
					err := job("\ufeff"+c.token+"\r\n", "Example.com", step.action, step.value)
					if got := strings.Join(slices.Sorted(slices.Values(a.values)), " "); err != nil || got != step.want {
						t.Fatalf("%+v: the values are %s, %v", step, got, err)
					}
				}
			}
			if job("wrong:wrong", "example.com", "present", "one") == nil || job(c.token, "shop.example.com", "present", "one") == nil {
				t.Error("it succeeds with wrong credentials, or with a zone that the provider does not have")
			}
			a.throttled = 1
			if err := job(c.token, "example.com", "present", "one"); (err == nil) != c.retries || (err == nil) != (len(a.values) == 1) {
				t.Errorf("at the rate limit: %v, values %v", err, a.values)
			}
			a.readOnly = true
			if err := job(c.token, "example.com", "present", "two"); err == nil || !strings.Contains(err.Error(), c.denied) {
				t.Errorf("without the permission: %v", err)
			}
		})
	}
}

func TestUsage(t *testing.T) {
	env := map[string]string{"SKEP_DNS_ACTION": "present", "SKEP_DNS_RECORD": challenge}
	for args, want := range map[string]string{
		"cloudflare": "usage", "other example.com": "is unknown", "route53 example.com": "ACCESS-KEY-ID:", "hetzner ample.com": "none of the zones",
	} {
		if err := run(t.Context(), strings.Fields(args), "token", func(key string) string { return env[key] }); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
