package routes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/https/routes"
)

func show(s routes.Spec) string {
	var parts []string
	for _, r := range s.Routes {
		parts = append(parts, fmt.Sprintf("%s=%d", routes.Address(r), r.GetPort()))
	}
	return strings.Join(append(parts, s.Redirects...), " ")
}

func TestRoutesInAnySpelling(t *testing.T) {
	for value, want := range map[string]string{
		"shop.example.com":                                   "shop.example.com=0",
		" Shop.Example.COM. ":                                "shop.example.com=0",
		"https://shop.example.com/":                          "shop.example.com=0",
		"bücher.example/Neu/=81":                             "xn--bcher-kva.example/Neu=81",
		"shop.example.com/api=3000, admin.example.com=9001,": "shop.example.com/api=3000 admin.example.com=9001",
		"a.test\r\nb.test\n":                                 "a.test=0 b.test=0",
		"*.example.com localhost r3--x.test":                 "*.example.com=0 localhost=0 r3--x.test=0",
	} {
		if s, err := routes.Parse(map[string]string{routes.Label: value}); err != nil || show(s) != want {
			t.Errorf("%q: %s, %v; want %s", value, show(s), err, want)
		}
	}
}

func TestBadLabels(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{routes.Label, "", "it is empty"},
		{routes.Label, "true", "host true needs a domain"},
		{routes.Label, "shop.test:8080", "as in shop.test=8080"},
		{routes.Label, "http://shop.test", "always served over HTTPS"},
		{routes.Label, "192.0.2.1", "is an IP address"},
		{routes.Label, "shop.test=0", "from 1 to 65535"},
		{routes.Label, "shop.test=65536", "from 1 to 65535"},
		{routes.Label, "=80", "the host name is missing"},
		{routes.Label, "a.*.test", "whole first label"},
		{routes.Label, "*.com", "needs a domain"},
		{routes.Label, "192。0。2。1", "is an IP address"},
		{routes.Label, "b\xfccher.test", "is not a host name"},
		{routes.Label, "shop_web.test", "is not a host name"},
		{routes.Label, "-a.test", "is not a host name"},
		{routes.Label, "a..test", "is not a host name"},
		{routes.Label, strings.Repeat("a", 64) + ".test", "is not a host name"},
		{routes.Label, "shop.test/a/../b", "cannot have empty segments"},
		{routes.Label, "shop.test/api/*", "plain prefix"},
		{routes.Label, "shop.test/a%2fb", "plain prefix"},
		{routes.Label, "shop.test SHOP.test/=81", "shop.test is listed twice"},
		{routes.Label, strings.Repeat("a.test,", 101), "the limit is 100"},
		{routes.RedirectLabel, "shop.test", "is also in the label"},
		{routes.RedirectLabel, "www.test/path", "is not a host name"},
		{routes.BackendLabel, "grpc", "h2c (for gRPC)"},
		{routes.StripLabel, "yes", "true or false"},
		{routes.AllowLabel, "", "it is empty"},
		{routes.AllowLabel, "10.0.0.0/33", "is not an IP address"},
		{routes.UsersLabel, "anna:$2y$05$hash", "name of one secret"},
		{routes.UsersPathsLabel, "/admin", "no effect without the label skep.https.users"},
		{routes.AllowPathsLabel, "admin", "begins with a slash"},
		{routes.AllowPathsLabel, "/admin/*", "plain prefix"},
		{routes.ForwardLabel, "no", "true or false"},
		{routes.OnErrorsLabel, "rollback", "fail, report or ignore"},
		{"skep.https.alow", "192.0.2.1", "is unknown"},
		{routes.TimeoutLabel, "300", "such as 30s"},
		{routes.AuthLabel, "", "must name one route"},
		{routes.AuthLabel, "http://login:4180/auth", "without a scheme, port or wildcard"},
		{routes.AuthLabel, "*.login.test", "without a scheme, port or wildcard"},
		{routes.AuthLabel, "login", "needs a domain"},
		{routes.AuthLabel, "login.test/a/../b", "dot segments"},
		{routes.AuthLabel, "login.test?a=b c", "percent-encoded"},
		{routes.AuthHeadersLabel, "Remote-User", "no effect without the label skep.https.auth"},
		{routes.AuthHeadersLabel, "Remote-*", "is not a header name"},
		{routes.AuthHeadersLabel, "Host", "cannot be changed"},
		{routes.HeaderLabelPrefix, "x", "is not a header name"},
		{routes.HeaderLabelPrefix + "content-LENGTH", "1", "cannot be changed"},
		{routes.HeaderLabelPrefix + "A", "b\r\nC: d", "one line"},
		{routes.HeaderLabelPrefix + "A", strings.Repeat("b", 16<<10), "in total"},
		{"skep.https.headers.A", "b", "header.NAME"},
		{routes.CompressLabel, "gzip", "true or false"},
		{routes.RateLimitLabel, "100", "such as 20/s"},
		{routes.RateLimitLabel, "0/s", "such as 20/s"},
		{routes.RateLimitLabel, "1/0s", "such as 20/s"},
		{routes.DownloadPauseLabel, "25h", "from 1s to 24h"},
	} {
		labels := map[string]string{routes.Label: "shop.test"}
		labels[c.key] = c.value
		s, err := routes.Parse(labels)
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), c.key) || len(s.Routes) > 0 {
			t.Errorf("%s=%s: %s, %v; want %q", c.key, c.value, show(s), err, c.want)
		}
	}
	if _, err := routes.Parse(map[string]string{routes.AllowLabel: "10.0.0.1"}); err == nil {
		t.Error("a guard without a route is accepted")
	}
}

func TestConflictingLabels(t *testing.T) {
	for _, c := range []struct{ labels, want string }{
		{"auth=login.test users=staff", "cannot be combined"},
		{"auth-server=true auth=login.test", "cannot have guards"},
		{"auth-server=true users=staff", "cannot have guards"},
		{"auth-server=true allow=10.0.0.1", "cannot have guards"},
		{"header.Server=a header.server=b", "the same header"},
	} {
		labels := map[string]string{routes.Label: "shop.test"}
		for label := range strings.FieldsSeq(c.labels) {
			key, value, _ := strings.Cut(label, "=")
			labels[routes.Label+"."+key] = value
		}
		if _, err := routes.Parse(labels); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.labels, err, c.want)
		}
	}
}

func TestRatePeriods(t *testing.T) {
	for value, want := range map[string]time.Duration{"20/s": time.Second, "100/m": time.Minute, "5/10m": 10 * time.Minute} {
		s, err := routes.Parse(map[string]string{routes.Label: "shop.test", routes.RateLimitLabel: value})
		if err != nil || s.RateLimit.Period != want {
			t.Errorf("%s: %+v, %v", value, s.RateLimit, err)
		}
	}
}

// An accepted guard is in force, and no option can break the lines of a message.
func FuzzOptions(f *testing.F) {
	f.Add("https://Login.test/verify/?group=a", "X-Frame-Options", "DENY", "5/10m")
	f.Fuzz(func(t *testing.T, auth, name, value, rate string) {
		s, err := routes.Parse(map[string]string{
			routes.Label: "shop.test", routes.AuthLabel: auth, routes.HeaderLabelPrefix + name: value, routes.RateLimitLabel: rate,
		})
		if err != nil {
			return
		}
		if !s.Auth.Enabled() || s.RateLimit.Requests == 0 || strings.ContainsAny(fmt.Sprint(s.Auth, s.Headers), "\r\n\x00") {
			t.Errorf("%+v", s)
		}
	})
}

// What Parse accepts is in normal form: written again, it means the same.
func FuzzParse(f *testing.F) {
	f.Add("Shop.example.com./api/=3000, *.bücher.test", "www.test", "10.0.0.1, ::/0")
	f.Fuzz(func(t *testing.T, value, redirect, allow string) {
		labels := map[string]string{routes.Label: value, routes.RedirectLabel: redirect, routes.AllowLabel: allow}
		s, err := routes.Parse(labels)
		if err != nil {
			return
		}
		var entries []string
		for _, r := range s.Routes {
			entries = append(entries, strings.TrimSuffix(fmt.Sprintf("%s=%d", routes.Address(r), r.GetPort()), "=0"))
		}
		labels[routes.Label], labels[routes.RedirectLabel] = strings.Join(entries, ","), strings.Join(s.Redirects, ",")
		if again, err := routes.Parse(labels); err != nil || show(again) != show(s) {
			t.Errorf("%s became %s, %v", show(s), show(again), err)
		}
	})
}

const hash = "$2y$05$abcdefghijklmnopqrstuvABCDEFGHIJKLMNOPQRSTUVWXYZ01234"

func TestParseUsers(t *testing.T) {
	users, err := routes.ParseUsers([]byte("\ufeff# staff\r\nanna:" + hash + "\r\n\r\n  jörg:" + hash))
	if err != nil || len(users) != 2 || users["anna"] != hash || users["jörg"] != hash {
		t.Errorf("%v, %v", users, err)
	}
	for data, want := range map[string]string{
		"\n# none\n":                     "lists no user",
		"anna:hunter2":                   "line 1 is not NAME:HASH",
		"anna:$apr1$hunter2$x":           "htpasswd -nB",
		"anna:$2y$31" + hash[6:]:         "cost 4 to 14",
		"a:" + hash + "\na:" + hash:      "line 2 repeats",
		"\xff\xfea\x00n\x00n\x00a\x00:h": "not UTF-8",
	} {
		if _, err := routes.ParseUsers([]byte(data)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v, want %q", data, err, want)
		}
	}
}

func FuzzParseUsers(f *testing.F) {
	f.Add([]byte("anna:" + hash + "\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if users, err := routes.ParseUsers(data); (err == nil) != (len(users) > 0) {
			t.Errorf("%v, %v", users, err)
		}
	})
}

// A grant covers the host of every URL that is made from it.
func FuzzGrant(f *testing.F) {
	f.Add("*.Shop.test.")
	f.Fuzz(func(t *testing.T, text string) {
		grant, err := routes.ParseGrant(text)
		if err != nil || len(grant) > 240 {
			return
		}
		host, path, err := routes.ParseURL("https://" + strings.Replace(grant, "*", "a.b", 1) + ":8443/api/?q")
		if err == nil && (path != "/api" || !routes.Covers(grant, host)) {
			t.Errorf("grant %s, host %s, path %s", grant, host, path)
		}
	})
}
