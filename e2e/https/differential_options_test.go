package https

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

var protected = backend{"protected.test", 8083, 443}

// protectedLabels and traefikOptions configure the same options.
const (
	protectedLabels = `skep.https=protected.test=80 skep.https.auth=login.test/check?a=b skep.https.auth.headers=Remote-User,Check
		skep.https.header.X-Frame-Options=DENY skep.https.header.Server= skep.https.compress=true
		skep.https.rate-limit=2/h skep.https.rate-limit.paths=/limited`
	traefikOptions = `
http:
  routers:
    all: {rule: 'PathPrefix("/")', service: app, tls: {}, middlewares: [auth, headers, gzip]}
    limited: {rule: 'PathPrefix("/limited")', service: app, tls: {}, middlewares: [rate, auth]}
  middlewares:
    auth:
      forwardAuth:
        address: http://NODE:8084/check?a=b
        authResponseHeaders: [Remote-User, Check]
        addAuthCookiesToResponse: [renewed]
    headers: {headers: {customResponseHeaders: {X-Frame-Options: DENY, Server: ""}}}
    gzip: {compress: {encodings: [gzip], excludedContentTypes: [text/event-stream, image/png]}}
    rate: {rateLimit: {average: 2, burst: 2, period: 1h}}
  services:
    app: {loadBalancer: {servers: [{url: "http://NODE:8083"}]}}
`
)

// installed returns the path of a program in bin, or skips the test.
func installed(t *testing.T, path string) string {
	t.Helper()
	program, _ := filepath.Abs("../../bin/" + path)
	if _, err := os.Stat(program); err != nil {
		t.Skipf("needs %s: make full-https", filepath.Base(path))
	}
	return program
}

func (c *comparison) startTraefik(t *testing.T) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "routes.yaml")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(traefikOptions, "NODE", c.Node(t, "m1").Addr)), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(installed(t, "clients/bin/traefik"), "--providers.file.filename="+file, "--global.checknewversion=false",
		fmt.Sprintf("--entrypoints.https.address=%s:%d", c.lan.Addr, protected.referee))
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{}, t.Output(), t.Output()
	if err := harness.InNetNS(c.lan.NetNS, cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
}

// options compares what the authentication server, the task and the client see behind the router and behind Traefik.
func (c *comparison) options(t *testing.T) {
	c.startTraefik(t)
	flags := "--detach --network web --constraint node.hostname==w1 "
	c.CreateService(t, "m1", "login", strings.Fields(flags+"-p 8084:80 -l skep.https=login.test -l skep.https.auth-server=true"), "login")
	c.CreateService(t, "m1", "protected", strings.Fields(flags+"-p 8083:80 -l "+strings.Join(strings.Fields(protectedLabels), " -l ")), "scripted")
	const session, gzip = "Cookie: session=anna", "Accept-Encoding: gzip"
	with := func(headers ...string) request { return request{headers: headers} }
	harness.Eventually(t, time.Minute, "both proxies lead to the task", func() error {
		return harness.Contains(c.observe(throughRouter, protected, with(session))["status"]+
			c.observe(throughTraefik, protected, with(session))["status"], "200200")
	})
	agree := func(name string, r request, status string, aspects ...string) {
		router, traefik := c.observe(throughRouter, protected, r), c.observe(throughTraefik, protected, r)
		if router["status"] != status {
			t.Errorf("%s: status %s, want %s", name, router["status"], status)
		}
		for _, aspect := range append(aspects, "status", "request line", "request body", "request Check", "request Remote-User") {
			if router[aspect] != traefik[aspect] {
				t.Errorf("%s: %s is %q at the router, and %q at Traefik", name, aspect, router[aspect], traefik[aspect])
			}
		}
	}
	for _, status := range []string{"302", "401", "403", "404", "500"} {
		agree("refused", upload(10, "Login-Status: "+status), status, prefixed("response ", "Check", "Location", "Set-Cookie", "body")...)
	}
	page := func(size int, head string, headers ...string) request {
		return request{
			headers:  append(headers, session, fmt.Sprint("Script-Append: ", size)),
			response: fmt.Sprintf("HTTP/1.1 %s\nServer: task\nX-Frame-Options: SAMEORIGIN\nContent-Length: %d\n\n", head, size), decode: true,
		}
	}
	const html = "200 OK\nContent-Type: text/html"
	response := prefixed("response ", "Set-Cookie", "Server", "X-Frame-Options", "Content-Encoding", "body")
	for name, r := range map[string]request{
		"upload":          upload(1<<20, session),
		"escaped path":    {line: "DELETE /a%20b/c?d=e&f HTTP/1.1", headers: []string{session}},
		"forged user":     with(session, "Remote-User: root"),
		"anonymous":       with("Login-Status: 204", "Remote-User: root"),
		"forged request":  with(session, "X-Forwarded-Uri: /open", "X-Forwarded-Host: other.test", "X-Forwarded-For: 192.0.2.1"),
		"hop-by-hop user": with(session, "Connection: Remote-User"),
		"text":            page(100_000, html, gzip),
		"shortest text":   page(1024, html, gzip),
		"too short":       page(1023, html, gzip),
		"not accepted":    page(5000, html),
		"encoded":         page(5000, html+"\nContent-Encoding: br", gzip),
		"image":           page(5000, "200 OK\nContent-Type: image/png", gzip),
		"events":          page(5000, "200 OK\nContent-Type: text/event-stream", gzip),
	} {
		agree(name, r, "200", response...)
	}
	agree("range", page(5000, "206 Partial\nContent-Type: text/html\nContent-Range: bytes 0-4999/9000", gzip, "Range: bytes=0-4999"), "206", response...)
	websocket := with(session, "Connection: Upgrade", "Upgrade: websocket", "Script-Then: echo")
	websocket.response = "HTTP/1.1 101 Switching Protocols\nConnection: Upgrade\nUpgrade: websocket\n\n"
	agree("websocket", websocket, "101")
	for _, status := range []string{"401", "401", "429"} {
		agree("rate limit", request{line: "GET /limited HTTP/1.1"}, status)
	}
}
