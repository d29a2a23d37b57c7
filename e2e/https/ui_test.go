package https

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/worker/router/companion"
)

// TestUIName serves the web UI at a name through changes of the managers, and behind a proxy that redirects to HTTPS.
func TestUIName(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const admin, proxied, shop = "admin.example.com", "admin.proxied.example.com", "shop.example.com"
	p := startPebble(t, harness.NewSwarm(t, 3, 1))
	z := p.serveZone(t)
	if out, err := p.Skep(t, "m1", "ui", "serve", admin); err == nil || !strings.Contains(out, "skep https enable") {
		t.Errorf("without HTTPS, the command prints %q", out)
	}
	p.enable(t)

	t.Log("the web UI is the only route")
	z.point(t, admin, p.Node(t, "m2"), p.Node(t, "m1"), p.Node(t, "m3"))
	out := p.skep(t, "ui", "serve", admin)
	if t.Log(out); !strings.Contains(out, "https://"+admin) || !strings.Contains(out, "accounturi=https://") ||
		!strings.Contains(out, p.Node(t, "m3").Addr) || strings.Contains(out, p.Node(t, "w1").Addr) {
		t.Error("the command does not print the URL, the CAA record and the managers' addresses")
	}
	leaf := p.wantCertificate(t, admin, p.roots, nil, "m1", "m2", "m3")
	p.wantUI(t, admin, "m1", "m2", "m3")
	resp, err := p.request(t, "m2", "http://"+admin+"/stacks?page=2")
	if err != nil || resp.Header.Get("Location") != "https://"+admin+"/stacks?page=2" {
		t.Errorf("HTTP is not redirected: %v, %v", resp, err)
	}
	if out := p.skep(t, "https", "ls"); !strings.Contains(out, admin+"   web UI") {
		t.Errorf("the routes are:\n%s", out)
	}
	p.WantProblem(t, "m1", 30*time.Second)

	t.Log("a route gets its first certificate through a proxy, and the worker refuses the name")
	proxy, strict := p.startRedirectingProxy(t, p.Node(t, "m2"))
	z.add(t, shop+". A "+proxy)
	strict.Store(true)
	p.route(t, shop)
	p.WantProblem(t, "m1", time.Minute, shop, "a proxy such as Cloudflare's")
	strict.Store(false)
	p.skep(t, "https", "renew", shop)
	p.wantCertificate(t, shop, p.roots, nil)
	p.wantRefusal(t, admin, "w1")

	t.Log("a manager's daemon stops and returns")
	p.Dev(t, "kill", "m3")
	p.wantUI(t, admin, "m1", "m2")
	p.Dev(t, "start", "m3")
	p.Refresh(t)
	p.wantUI(t, admin, "m3")

	t.Log("the worker replaces that manager")
	harness.Eventually(t, time.Minute, "the roles change", func() error {
		_, promote := p.TryDocker(t, time.Minute, "m1", "node", "promote", "w1")
		_, demote := p.TryDocker(t, time.Minute, "m1", "node", "demote", "m3")
		return errors.Join(promote, demote)
	})
	p.wantUI(t, admin, "w1")
	p.wantRefusal(t, admin, "m3")
	p.WantProblem(t, "m1", 30*time.Second, admin, "resolves to worker m3")
	if !p.wantCertificate(t, admin, p.roots, nil, "m1", "m2", "w1").Equal(leaf) {
		t.Error("the certificate has changed")
	}

	t.Log("another name behind the proxy, and the former one for a service")
	z.add(t, proxied+". A "+proxy)
	p.skep(t, "ui", "serve", proxied, "--allow", p.lan.Addr.String())
	p.wantUI(t, proxied, "m1", "m2", "w1")
	p.route(t, shop, admin)
	p.wantCertificate(t, admin, p.roots, leaf)
	if out := p.skep(t, "ui", "serve", proxied); !strings.Contains(out, p.lan.Addr.String()+"/32") {
		t.Errorf("repeating the command has changed its settings:\n%s", out)
	}
	for _, n := range p.Nodes {
		p.wantNoKey(t, n, proxied, shop)
	}
	if strings.Contains(p.DaemonLog(t, "m1"), "TLS handshake error") {
		t.Error("the failed handshakes of clients are logged")
	}
	p.skep(t, "ui", "serve", "--off")
	p.wantRefusal(t, proxied, "m1")
}

// request sends a request to a node, and returns the response without its body.
func (p *pebble) request(t *testing.T, node, url string) (*http.Response, error) {
	t.Helper()
	transport := p.transportTo(p.Node(t, node), &tls.Config{RootCAs: p.roots})
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	resp, err := transport.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close()
	}
	return resp, err
}

func (p *pebble) transportTo(n harness.Node, config *tls.Config) *http.Transport {
	return &http.Transport{
		TLSClientConfig: config, ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(addr)
			return p.dial(ctx, network, net.JoinHostPort(n.Addr, port))
		},
	}
}

// wantUI waits until the daemons of some nodes answer at a name, with HTTP/2.
func (p *pebble) wantUI(t *testing.T, host string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		harness.Eventually(t, time.Minute, node+" serves the web UI", func() error {
			resp, err := p.request(t, node, "https://"+host+"/")
			if err == nil && (resp.ProtoMajor != 2 || resp.StatusCode >= 404) {
				return fmt.Errorf("%s %s", resp.Proto, resp.Status)
			}
			return err
		})
	}
}

func (p *pebble) wantRefusal(t *testing.T, host, node string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, node+" refuses "+host, func() error {
		_, err := p.handshake(t.Context(), p.Node(t, node), host, p.roots)
		return harness.Contains(fmt.Sprint(err), "unrecognized name")
	})
}

// wantNoKey checks that the router of a node has the certificate of a route, and none for the web UI.
func (p *pebble) wantNoKey(t *testing.T, n harness.Node, ui, route string) {
	t.Helper()
	sockets, _ := filepath.Glob(filepath.Join(p.ExecRoot(t, n.Name), "router", "*.sock"))
	if len(sockets) != 1 {
		t.Fatalf("%s has the routers %v", n.Name, sockets)
	}
	c, err := detached.Dial(sockets[0])
	if err == nil {
		defer c.Close()
		err = detached.Send(c, companion.Request{Recover: true})
	}
	var status companion.Status
	for err == nil && !status.Reply {
		var files []int
		files, err = detached.Receive(c, &status)
		_ = detached.CloseAll(files)
	}
	if err != nil || status.Config.Certificates[route] == nil {
		t.Fatalf("the router of %s has no certificate for %s: %v", n.Name, route, err)
	}
	for name, certificate := range status.Config.Certificates {
		if pair, err := tls.X509KeyPair(certificate.Chain, certificate.Key); err != nil || pair.Leaf.VerifyHostname(ui) == nil {
			t.Errorf("the router of %s has %s, which is valid for the web UI or unreadable (%v)", n.Name, name, err)
		}
	}
	logged, err := os.ReadFile(filepath.Join(n.Dir, "data", "router", "router.log"))
	if err != nil || strings.Contains(string(logged)+p.DaemonLog(t, n.Name), "PRIVATE KEY") {
		t.Errorf("a log of %s has a key, or is unreadable (%v)", n.Name, err)
	}
}

// startRedirectingProxy imitates Cloudflare with "Always Use HTTPS" in front of a node, and returns its address. While
// strict is set, it verifies the node's certificate.
func (p *pebble) startRedirectingProxy(t *testing.T, origin harness.Node) (addr string, strict *atomic.Bool) {
	t.Helper()
	addr, strict = "198.51.100.7", new(atomic.Bool)
	harness.Run(t, "nsenter", "--net="+p.lan.NetNS, "ip", "address", "add", addr+"/32", "dev", "lo")
	transport := p.transportTo(origin, &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) (err error) {
		if strict.Load() {
			_, err = s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: p.roots})
		}
		return err
	}})
	transport.DisableKeepAlives = true
	forward := &httputil.ReverseProxy{
		Transport:    transport,
		Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "https", r.In.Host },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(526) },
	}
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			http.Redirect(w, r, "https://"+strings.TrimSuffix(r.Host, ":80")+r.RequestURI, http.StatusMovedPermanently)
			return
		}
		forward.ServeHTTP(w, r)
	})}
	var plain, secure net.Listener
	if err := harness.InNetNS(p.lan.NetNS, func() (err error) {
		plain, err = net.Listen("tcp", addr+":80")
		if err == nil {
			secure, err = net.Listen("tcp", addr+":443")
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	chain, key := selfSigned(t, &x509.Certificate{DNSNames: []string{"proxy.example.com"}})
	pair, _ := tls.X509KeyPair(chain, key)
	go func() { _ = server.Serve(plain) }()
	go func() { _ = server.Serve(tls.NewListener(secure, &tls.Config{Certificates: []tls.Certificate{pair}})) }()
	t.Cleanup(func() { _ = server.Close() })
	return addr, strict
}
