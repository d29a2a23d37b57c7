package proxy

import (
	"crypto/tls"
	"encoding/base64"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/crypto/bcrypt"
)

func TestRoutes(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}, Redirects: []string{"www.shop.test"}}, "shop.test")
		r.route("api", Service{Tasks: []Task{r.task("api", 2, echo)}, Strip: true}, "shop.test/api", "only.shop.test/api")
		r.route("v2", Service{Tasks: []Task{r.task("v2", 3, echo)}}, "shop.test/api/v2")
		r.route("any", Service{Tasks: []Task{r.task("any", 4, echo)}}, "*.shop.test")
		for url, want := range map[string]string{
			"shop.test":                "web /",
			"SHOP.test./a?b=c;d&%zz":   "web /a?b=c;d&%zz",
			"shop.test/apix":           "web /apix",
			"shop.test/a%2Fb//c?":      "web /a%2Fb//c?",
			"shop.test/.hidden/a..b":   "web /.hidden/a..b",
			"shop.test/api":            "api /",
			"shop.test/%61pi/a%2Fb?c":  "api /a%2Fb?c",
			"shop.test/api/v2x":        "api /v2x",
			"shop.test/api/v2/":        "v2 /api/v2/",
			"other.shop.test:443/api/": "any /api/",
		} {
			if got := get(c, "https://"+url); got.Header.Get("Task")+" "+got.seen().URI != want {
				t.Errorf("%s: %+v, want %s", url, got, want)
			}
		}
		wantStatus(t, "another path of an exact host", get(c, "https://only.shop.test/"), http.StatusNotFound)
		if got := get(c, "https://a.b.shop.test/"); got.Err == nil || !strings.Contains(got.Err.Error(), "unrecognized name") {
			t.Errorf("two labels under a wildcard: %+v", got)
		}
		if got := get(c, "https://www.shop.test/a?b"); got.Status != 308 || got.Header.Get("Location") != "https://shop.test/a?b" {
			t.Errorf("redirect: %+v", got)
		}
	})
}

func TestHTTPPort(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Redirects: []string{"www.shop.test"}, Authenticate: true}, "shop.test", "*.any.test")
		r.configure(func(s *Settings) {
			s.Challenges = map[string]string{"shop.test/a-B_9": "a-B_9.print", "www.shop.test/a-B_9": "a-B_9.print"}
		})
		c := r.client(visitor, 1)
		for _, url := range []string{"http://shop.test", "https://shop.test", "http://www.shop.test"} {
			got := get(c, url+challengePath+"a-B_9")
			if got.Status != http.StatusOK || got.Body != "a-B_9.print" || !strings.HasPrefix(got.Header.Get("Content-Type"), "text/plain") {
				t.Errorf("challenge at %s: %+v", url, got)
			}
		}
		wantStatus(t, "markup as token", get(c, "https://shop.test"+challengePath+"a<b>c"), http.StatusUnauthorized)
		wantStatus(t, "challenge for an unclaimed name", get(c, "http://a.any.test"+challengePath+"abc"), http.StatusPermanentRedirect)
		wantStatus(t, "challenge for an unknown host", get(c, "http://other.test"+challengePath+"abc"), http.StatusNotFound)
		wantStatus(t, "a forged protocol", get(c, "http://shop.test/", "X-Forwarded-Proto", "https"), http.StatusPermanentRedirect)
		wantStatus(t, "an odd label", raw(r.connect(visitor, 80), "GET / HTTP/1.1\r\nHost: a;b.any.test\r\n\r\n"), http.StatusBadRequest)
		r.configure(func(s *Settings) { s.Challenges = map[string]string{"shop.test/pending": "pending.print"} })
		if got := get(c, "http://shop.test"+challengePath+"pending"); got.Body != "pending.print" {
			t.Errorf("a pending challenge: %+v", got)
		}
		wantStatus(t, "another token", get(c, "http://shop.test"+challengePath+"abc"), http.StatusPermanentRedirect)
		wantStatus(t, "another host's token", get(c, "http://www.shop.test"+challengePath+"pending"), http.StatusPermanentRedirect)
		wantStatus(t, "a health check", get(c, "http://192.0.2.1"+healthPath), http.StatusOK)
		r.configure(func(s *Settings) { s.Networks, s.HTTPSPort, s.PublicPort = nil, 8443, 443 })
		wantStatus(t, "a health check without a network", get(c, "http://shop.test"+healthPath), http.StatusServiceUnavailable)
		if got := raw(r.connect(visitor, 80), "GET /a%2Fb|c HTTP/1.1\r\nHost: shop.test\r\n\r\n"); got.Header.Get("Location") != "https://shop.test/a%2Fb|c" {
			t.Errorf("redirect to a forwarded port: %+v", got)
		}
		r.configure(func(s *Settings) { s.PublicPort = 0 })
		for port, want := range map[uint16]string{443: "https://shop.test//a?b", 8443: "https://shop.test:8443//a?b"} {
			r.configure(func(s *Settings) { s.HTTPSPort = port })
			if got := get(c, "http://shop.test:80//a?b"); got.Status != http.StatusPermanentRedirect || got.Header.Get("Location") != want {
				t.Errorf("redirect to port %d: %+v", port, got)
			}
		}
	})
}

func TestCertificates(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		tasks := []Task{r.task("web", 1, echo)}
		r.route("a", Service{Tasks: tasks}, "a.test", "*.a.test")
		r.route("b", Service{Tasks: tasks}, "b.test", "new.a.test")
		r.Update(Update{Certificates: map[string]*Certificate{"new.a.test": nil, "acme-tls/1:a.test": certificateFor(t, "challenge")}})
		served := func(name string, alpn ...string) string {
			c := r.connectTLS(visitor, name, alpn...)
			if c.Handshake() != nil {
				return "none"
			}
			return c.ConnectionState().PeerCertificates[0].DNSNames[0]
		}
		got := []string{
			served("a.test"), served("x.a.test"), served("new.a.test"), served("other.test"), served(""), served("acme-tls/1:a.test"),
			served("a.test", "acme-tls/1"), served("b.test", "acme-tls/1"),
		}
		if diff := cmp.Diff([]string{"a.test", "*.a.test", "none", "none", "none", "none", "challenge", "none"}, got); diff != "" {
			t.Error(diff)
		}
		for hosts, want := range map[[2]string]int{{"a.test", "b.test"}: 421, {"a.test", "other.test"}: 421, {"x.a.test", "y.a.test"}: 200} {
			wantStatus(t, hosts[1], raw(r.connectTLS(visitor, hosts[0]), "GET / HTTP/1.1\r\nHost: "+hosts[1]+"\r\n\r\n"), want)
		}
		old := tls.Client(r.connect(visitor, 443), &tls.Config{
			ServerName: "a.test", InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11,
		})
		if old.Handshake() == nil {
			t.Error("TLS 1.1 was accepted")
		}
		r.Update(Update{Certificates: map[string]*Certificate{"a.test": {Chain: []byte("garbage")}}})
		if faults := r.Report().Faults; len(faults) != 1 || served("a.test") != "a.test" {
			t.Errorf("a malformed certificate must be reported and leave the previous one in use: %q", faults)
		}
	})
}

func TestPathsThatCouldPassAGuard(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		tasks := []Task{r.task("app", 1, echo)}
		r.route("open", Service{Tasks: tasks}, "shop.test", "shop.test/public")
		r.route("admin", Service{Tasks: tasks, Allow: ranges("192.0.2.0/24")}, "shop.test/admin")
		for want, paths := range map[int][]string{
			http.StatusBadRequest: {
				"/public/../admin", "/public/%2e%2E/admin", "/public/..%2fadmin", "/public%2f.%2e%2fadmin", `/public\..\admin`, "/public/..;/admin",
				"/./admin", "/public/..", "//admin", "/%2fadmin", "/admin%2Fx", "/admin;x/y", "/;/admin", "/%5cadmin", "/ADMIN", "/admin%00", "*",
			},
			http.StatusForbidden: {"/admin", "/admin/", "/%61dmin/x", "/admin//x", "/admin?x", "https://shop.test/admin"},
			http.StatusOK:        {"/", "/administrator", "//public", "/PUBLIC", "/public/admin", "/a%2Fb", "/?/../admin"},
		} {
			for _, path := range paths {
				wantStatus(t, path, raw(r.connectTLS(visitor, "shop.test"), "GET "+path+" HTTP/1.1\r\nHost: shop.test\r\n\r\n"), want)
			}
		}
		wantStatus(t, "an allowed client", get(r.client("192.0.2.1", 2), "https://shop.test/admin"), http.StatusOK)
	})
}

func TestForwardingHeaders(t *testing.T) {
	forged := []string{
		"X-Forwarded-For", "192.0.2.1, 198.51.100.7", "X-Forwarded-For", "10.9.0.2", "X-Forwarded-Host", "cdn.test", "X-Forwarded-Proto", "https",
		"X_forwarded_for", "192.0.2.1", "X-Forwarded-Prefix", "/forged", "Proxy", "evil", "User-Agent", "",
	}
	for _, separator := range "!#$%&'*+.^_`|~" { // all that a header name may have
		for _, name := range []string{"X?Forwarded?For", "x-forwarded?host", "X?Forwarded-Proto", "X?Real?IP", "X-Forwarded-Client?Cert"} {
			forged = append(forged, strings.ReplaceAll(name, "?", string(separator)), "192.0.2.66")
		}
	}
	run(t, func(t *testing.T, r *rig) {
		tasks := []Task{r.task("web", 1, echo)}
		r.route("web", Service{Tasks: tasks}, "shop.test")
		r.route("office", Service{Tasks: tasks, Allow: ranges("192.0.2.0/24")}, "office.test")
		r.configure(func(s *Settings) { s.TrustedProxies = ranges("10.9.0.0/16") })
		got := get(r.client("2001:db8::1", 1), "https://shop.test:8443/",
			append(forged, "Forwarded", "for=192.0.2.1", "X-Real-Ip", "192.0.2.1", "Connection", "X-Real-Ip, Hop", "Hop", "1")...).seen()
		want := http.Header{
			"Forwarded": {`for="[2001:db8::1]";host="shop.test:8443";proto=https`}, "X-Forwarded-For": {"2001:db8::1"},
			"X-Real-Ip": {"2001:db8::1"}, "X-Forwarded-Host": {"shop.test:8443"}, "X-Forwarded-Port": {"8443"}, "X-Forwarded-Proto": {"https"},
		}
		exceptID := cmpopts.IgnoreMapEntries(func(name string, _ []string) bool { return name == requestIDHeader })
		if diff := cmp.Diff(want, got.Header, exceptID); diff != "" || got.Host != "shop.test:8443" {
			t.Errorf("from a client, host %s: %s", got.Host, diff)
		}
		cdn := r.client("10.9.0.1", 1)
		want = http.Header{
			"X-Forwarded-For": {"192.0.2.1, 198.51.100.7, 10.9.0.2, 10.9.0.1"}, "X-Real-Ip": {"198.51.100.7"}, "X-Forwarded-Host": {"cdn.test"},
			"X-Forwarded-Port": {"443"}, "X-Forwarded-Proto": {"https"}, "X-Forwarded-Prefix": {"/forged"},
		}
		if diff := cmp.Diff(want, get(cdn, "http://shop.test/", forged...).seen().Header, exceptID); diff != "" {
			t.Errorf("from a trusted proxy: %s", diff)
		}
		forged = append(forged, "X-Real-Ip", "192.0.2.1", "X-Forwarded-Port", "1", "Forwarded", "for=192.0.2.1")
		if got := get(cdn, "http://shop.test/", forged...).seen().Header.Get("X-Real-Ip"); got != "198.51.100.7" {
			t.Errorf("X-Real-IP is %s", got)
		}
		r.configure(func(s *Settings) { s.TrustedHeaders = []string{"x-forwarded-prefix", "x-forwarded-proto"} })
		want["X-Forwarded-For"], want["X-Forwarded-Host"] = []string{"198.51.100.7, 10.9.0.1"}, []string{"shop.test"}
		if diff := cmp.Diff(want, get(cdn, "http://shop.test/", forged...).seen().Header, exceptID); diff != "" {
			t.Errorf("from a proxy that is trusted with two headers: %s", diff)
		}
		for chain, status := range map[string]int{"192.0.2.1, 198.51.100.7": 403, "192.0.2.1, junk": 403, "junk, 192.0.2.1:80": 200} {
			wantStatus(t, chain, get(cdn, "https://office.test/", "X-Forwarded-For", chain), status)
		}
		wantStatus(t, "a forged address", get(r.client(visitor, 2), "https://office.test/", "X-Forwarded-For", "192.0.2.1"), 403)
	})
}

func TestProxyProtocol(t *testing.T) {
	const request = "GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-For: 192.0.2.66\r\n\r\n"
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		r.configure(func(s *Settings) { s.TrustedProxies, s.ProxyProtocol = ranges("10.9.0.0/16"), true })
		for _, c := range []struct{ from, header, want string }{
			{"10.9.0.1", "PROXY TCP4 198.51.100.7 10.0.0.1 5000 443\r\n", "198.51.100.7"},
			{"10.9.0.1", "PROXY TCP6 2001:db8::7 2001:db8::1 5000 443\r\n", "2001:db8::7"},
			{"10.9.0.1", proxySignature + "\x21\x11\x00\x0f\xc6\x33\x64\x08\x0a\x00\x00\x01\x13\x88\x01\xbb\x04\x00\x00", "198.51.100.8"},
			{"10.9.0.1", proxySignature + "\x20\x00\x00\x00", "192.0.2.66, 10.9.0.1"},
			{"10.9.0.1", "", ""},
			{visitor, "PROXY TCP4 198.51.100.7 10.0.0.1 5000 443\r\n", ""},
			{visitor, "", visitor},
		} {
			secure := r.connectTLS(c.from, "shop.test")
			_, _ = secure.NetConn().Write([]byte(c.header))
			if got := raw(secure, request).seen().Header.Get("X-Forwarded-For"); got != c.want {
				t.Errorf("%q from %s: client %q, want %q", c.header, c.from, got, c.want)
			}
		}
		for header, want := range map[string]int{
			"PROXY TCP4 198.51.100.7 10.0.0.1 5000 443\r\n": http.StatusOK, "PROXY TCP4 198.51.100.7 10.0.0.1 5000 80\r\n": http.StatusPermanentRedirect,
			proxySignature + "\x21\x11\x00\x0c\xc6\x33\x64\x08\x0a\x00\x00\x01\x13\x88\x01\xbb": http.StatusOK,
		} {
			wantStatus(t, "without TLS after "+header, raw(r.connect("10.9.0.1", 80), header+request), want)
		}
	})
}

func FuzzReadProxyHeader(f *testing.F) {
	f.Add("PROXY TCP4 198.51.100.7 10.0.0.1 5000 443\r\nGET")
	f.Add("PROXY UNKNOWN\r\n")
	f.Add("PROXY     \r\n")
	f.Add(proxySignature + "\x21\x21\x00\x24" + strings.Repeat("\x01", 40))
	f.Fuzz(func(t *testing.T, input string) {
		in := strings.NewReader(input)
		source, _, err := readProxyHeader(in)
		used := len(input) - in.Len()
		if used > len(proxySignature)+4+maxProxyBlock || source.Zone() != "" || source.Is4In6() {
			t.Fatalf("read %d bytes, source %s", used, source)
		}
		if err != nil {
			return
		}
		if again, _, err := readProxyHeader(strings.NewReader(input[:used])); err != nil || again != source {
			t.Fatalf("the header alone gives %s, %v; want %s", again, err, source)
		}
		if _, _, err := readProxyHeader(strings.NewReader(input[:used-1])); err == nil {
			t.Fatal("it read beyond the header")
		}
	})
}

func TestBasicAuthentication(t *testing.T) {
	users := func(password string) map[string]string {
		hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
		must(t, err)
		return map[string]string{"ann": string(hash)}
	}
	run(t, func(t *testing.T, r *rig) {
		s := Service{Tasks: []Task{r.task("web", 1, echo)}, Authenticate: true, Users: users("old")}
		r.route("web", s, "shop.test")
		c := r.client(visitor, 2)
		as := func(credentials string) result {
			return get(c, "https://shop.test/", "Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(credentials)))
		}
		if got := get(c, "https://shop.test/"); got.Status != http.StatusUnauthorized || got.Header.Get("WWW-Authenticate") == "" {
			t.Errorf("without credentials: %+v", got)
		}
		wantStatus(t, "the password", as("ann:old"), http.StatusOK)
		wantStatus(t, "a wrong password", as("ann:new"), http.StatusUnauthorized)
		wantStatus(t, "another user's password", as("bob:old"), http.StatusUnauthorized)

		for range cap(r.checks) {
			r.checks <- struct{}{}
		}
		wantStatus(t, "a cached password while all checks are busy", as("ann:old"), http.StatusOK)
		wantStatus(t, "a guess while all checks are busy", as("ann:guess"), http.StatusTooManyRequests)
		<-r.checks
		synctest.Wait()

		s.Users = users("new")
		r.route("web", s, "shop.test")
		wantStatus(t, "the replaced password", as("ann:old"), http.StatusUnauthorized)
		wantStatus(t, "the new password", as("ann:new"), http.StatusOK)
		s.Users = nil
		r.route("web", s, "shop.test")
		wantStatus(t, "no users", as("ann:new"), http.StatusUnauthorized)
	})
}

func TestGuardsForPaths(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("pw"), bcrypt.MinCost)
	must(t, err)
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{
			Tasks: []Task{r.task("web", 1, echo)}, Strip: true, Allow: ranges("192.0.2.0/24"), AllowPaths: []string{"/internal/"},
			Authenticate: true, Users: map[string]string{"ann": string(hash)}, UsersPaths: []string{"/admin"}, HidePassword: true, PassPreflight: true,
		}, "shop.test", "shop.test/app")
		send := func(line, headers string) result {
			return raw(r.connectTLS(visitor, "shop.test"), line+" HTTP/1.1\r\nHost: shop.test\r\n"+headers+"\r\n")
		}
		for status, paths := range map[int]string{
			200: "/ /administrator /x/admin /app/x", 403: "/internal /INTERNAL/x", 400: "/x/../admin",
			401: `/admin /admin/x?y //admin /ADMIN /admin;x /admin%2Fx /%61dmin /admin\x /;/admin /app/admin`,
		} {
			for path := range strings.FieldsSeq(paths) {
				wantStatus(t, path, send("GET "+path, ""), status)
			}
		}
		if got := send("GET /admin#x", "").seen().URI; got != "/admin%23x" {
			t.Errorf("a path with a fragment arrives as %s", got)
		}
		const preflight = "Origin: https://other.test\r\nAccess-Control-Request-Method: PUT\r\n"
		wantStatus(t, "a preflight", send("OPTIONS /admin", preflight), http.StatusOK)
		wantStatus(t, "another method", send("GET /admin", preflight), http.StatusUnauthorized)
		wantStatus(t, "a preflight from outside the allow-list", send("OPTIONS /internal", preflight), http.StatusForbidden)
		for _, c := range [][3]string{{"/admin", "Basic YW5uOnB3", ""}, {"/", "Basic YW5uOnB3", ""}, {"/", "Bearer x", "Bearer x"}} {
			if got := send("GET "+c[0], "Authorization: "+c[1]+"\r\n"); got.Status != http.StatusOK || got.seen().Header.Get("Authorization") != c[2] {
				t.Errorf("%v: %+v", c, got)
			}
		}
	})
}
