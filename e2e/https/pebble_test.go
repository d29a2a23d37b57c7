package https

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

const (
	eabSecret = "ZTJlLWV4dGVybmFsLWFjY291bnQta2V5LTAxMjM0NTY3ODk"
	// The addresses of Pebble, in the namespace of the swarm's LAN.
	pebbleACME       = "127.0.0.1:14000"
	pebbleManagement = "127.0.0.1:15000"
)

// pebble is a real ACME server on the LAN of a swarm. The swarm reaches it through a proxy that counts requests, rejects
// every second nonce, and lets a test interfere.
type pebble struct {
	*harness.Swarm

	lan    *harness.ExternalHost
	dir    string
	client *http.Client   // for Pebble itself
	roots  *x509.CertPool // of the certificates that it issues

	mu       sync.Mutex
	posts    int
	accepted map[string]int // requests that Pebble has accepted, by the first segment of their path
	// after is called with that segment once Pebble has accepted a request. If it returns true, the response is lost.
	after func(step string) bool
}

// startPebble starts Pebble, which resolves names at port 53 of the LAN's external host.
func startPebble(t *testing.T, s *harness.Swarm) *pebble {
	t.Helper()
	program, _ := filepath.Abs("../../bin/pebble")
	if _, err := os.Stat(program); err != nil {
		t.Skip("needs Pebble: make bin/pebble")
	}
	p := &pebble{Swarm: s, lan: s.NewExternalHost(t), dir: t.TempDir(), roots: x509.NewCertPool(), accepted: map[string]int{}}
	harness.Run(t, "nsenter", "--net="+p.lan.NetNS, "ip", "link", "set", "lo", "up")
	chain, key := selfSigned(t, &x509.Certificate{IPAddresses: []net.IP{p.lan.Addr.AsSlice(), net.IPv4(127, 0, 0, 1)}})
	config, _ := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": pebbleACME, "managementListenAddress": pebbleManagement, "httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa",
		"certificate": p.write(t, "server.pem", chain), "privateKey": p.write(t, "server.key", key),
		"externalAccountBindingRequired": true, "externalAccountMACKeys": map[string]string{"e2e": eabSecret},
		"retryAfter": map[string]int{"authz": 1, "order": 1},
		"profiles":   map[string]any{"default": map[string]int{"validityPeriod": 90 * 86400}, "minute": map[string]int{"validityPeriod": 60}},
	}})
	cmd := exec.Command(program, "-strict", "-config", p.write(t, "pebble.json", config), "-dnsserver", p.lan.Addr.String()+":53")
	cmd.Env = []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"}
	p.start(t, cmd)

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(chain)
	p.client = &http.Client{Transport: &http.Transport{DialContext: p.dial, TLSClientConfig: &tls.Config{RootCAs: trusted}}}
	t.Cleanup(p.client.CloseIdleConnections)
	harness.Eventually(t, 30*time.Second, "Pebble answers", func() error {
		root, err := p.manage(t, http.MethodGet, "/roots/0", "")
		p.roots.AppendCertsFromPEM([]byte(root))
		return err
	})
	proxy := &http.Server{Handler: p, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}
	l := p.listen(t, 443)
	go func() { _ = proxy.ServeTLS(l, filepath.Join(p.dir, "server.pem"), filepath.Join(p.dir, "server.key")) }()
	t.Cleanup(func() { _ = proxy.Close() })
	return p
}

// selfSigned returns a certificate for a template's names, valid for a day, and its key.
func selfSigned(t *testing.T, template *x509.Certificate) (chain, key []byte) {
	t.Helper()
	private, err := pki.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Minute), time.Now().Add(24*time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err == nil {
		key, err = pki.EncodeKey(private)
	}
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), key
}

func (p *pebble) write(t *testing.T, name string, data []byte) (path string) {
	t.Helper()
	path = filepath.Join(p.dir, name)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// start runs a server on the external host until the test ends, and shows its output if the test fails.
func (p *pebble) start(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := harness.InNetNS(p.lan.NetNS, cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", filepath.Base(cmd.Path), out.String()[max(out.Len()-4000, 0):])
		}
	})
}

func (p *pebble) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = harness.InNetNS(p.lan.NetNS, func() (err error) {
		conn, err = (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

func (p *pebble) listen(t *testing.T, port int) (l net.Listener) {
	t.Helper()
	if err := harness.InNetNS(p.lan.NetNS, func() (err error) {
		l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprint(p.lan.Addr, ":", port))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return l
}

func (p *pebble) manage(t *testing.T, method, path, body string) (string, error) {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), method, "https://"+pebbleManagement+path, strings.NewReader(body))
	resp, err := p.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, data)
	}
	return string(data), err
}

func (p *pebble) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	step := strings.Split(r.URL.Path, "/")[1]
	p.mu.Lock()
	if r.Method == http.MethodPost {
		p.posts++
	}
	reject, after := r.Method == http.MethodPost && p.posts%2 == 1, p.after
	p.mu.Unlock()
	if reject { // Pebble's own setting is random, and would sometimes reject ten in a row
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, `{"type": "urn:ietf:params:acme:error:badNonce"}`)
		return
	}
	(&httputil.ReverseProxy{
		Transport: p.client.Transport, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "https", pebbleACME },
		ModifyResponse: func(resp *http.Response) error {
			if resp.StatusCode >= http.StatusBadRequest {
				return nil
			}
			p.mu.Lock()
			p.accepted[step]++
			p.mu.Unlock()
			if strings.Contains(r.URL.Path, "renewalInfo") {
				resp.Header.Set("Retry-After", "1") // instead of six hours
			}
			if after != nil && after(step) {
				return errors.New("lost")
			}
			return nil
		},
	}).ServeHTTP(w, r)
}

// wantOrders checks how many orders Pebble has created, and how many of them were finalized.
func (p *pebble) wantOrders(t *testing.T, orders, finalized int) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accepted["order-plz"] != orders || p.accepted["finalize-order"] != finalized {
		t.Errorf("Pebble has accepted %v, want %d orders and %d finalized", p.accepted, orders, finalized)
	}
}

// skep runs a command on m1 that must succeed.
func (p *pebble) skep(t *testing.T, args ...string) string {
	t.Helper()
	out, err := p.Skep(t, "m1", args...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// enable makes the swarm use Pebble and the LAN's DNS server, and creates the service web without a route.
func (p *pebble) enable(t *testing.T, more ...string) (output string) {
	t.Helper()
	output = p.skep(t, slices.Concat([]string{
		"https", "enable", "--acme", "https://" + p.lan.Addr.String() + "/dir", "--acme-root", filepath.Join(p.dir, "server.pem"),
		"--eab", "@" + p.write(t, "eab", []byte("e2e:"+eabSecret+"\r\n")), "--resolver", p.lan.Addr.String(), "--profile", "default",
	}, more)...)
	p.LoadImages(t)
	p.Docker(t, "m1", "network", "create", "-d", "overlay", "front")
	p.CreateService(t, "m1", "web", []string{"--detach", "--network", "front"}, "serve")
	return output
}

// route sets the hosts of the service web.
func (p *pebble) route(t *testing.T, hosts ...string) {
	t.Helper()
	p.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--label-add", "skep.https="+strings.Join(hosts, ","), "web")
}

// handshake returns the certificate that a node serves for a host, verified with roots.
func (p *pebble) handshake(ctx context.Context, node harness.Node, host string, roots *x509.CertPool) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := p.dial(ctx, "tcp", node.Addr+":443")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	client := tls.Client(conn, &tls.Config{ServerName: host, RootCAs: roots})
	if err := client.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", node.Name, err)
	}
	return client.ConnectionState().PeerCertificates[0], nil
}

// wantCertificate waits until the nodes, or without any all nodes, serve the same certificate, which is not old.
func (p *pebble) wantCertificate(t *testing.T, host string, roots *x509.CertPool, old *x509.Certificate, nodes ...string) *x509.Certificate {
	t.Helper()
	var leaf *x509.Certificate
	harness.Eventually(t, 90*time.Second, "a certificate for "+host, func() error {
		leaf = nil
		for _, n := range p.Nodes {
			if len(nodes) > 0 && !slices.Contains(nodes, n.Name) {
				continue
			}
			got, err := p.handshake(t.Context(), n, host, roots)
			if err != nil {
				return err
			}
			if got.Equal(old) || leaf != nil && !got.Equal(leaf) {
				return fmt.Errorf("%s serves serial %x", n.Name, got.SerialNumber)
			}
			leaf = got
		}
		return nil
	})
	return leaf
}

// zone is the DNS server for example.com on the external host.
type zone struct {
	mu      sync.Mutex
	records []dns.RR
}

func (p *pebble) serveZone(t *testing.T) *zone {
	t.Helper()
	z := new(zone)
	z.add(t, "example.com. SOA ns.example.com. admin.example.com. 1 60 60 60 1")
	z.add(t, "example.com. NS ns.example.com.")
	z.add(t, "ns.example.com. A "+p.lan.Addr.String())
	var packets net.PacketConn
	if err := harness.InNetNS(p.lan.NetNS, func() (err error) {
		packets, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp", p.lan.Addr.String()+":53")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, server := range []*dns.Server{{PacketConn: packets, Handler: z}, {Listener: p.listen(t, 53), Handler: z}} {
		go func() { _ = server.ActivateAndServe() }()
		t.Cleanup(func() { _ = server.Shutdown() })
	}
	return z
}

func (z *zone) add(t *testing.T, record string) {
	t.Helper()
	rr, err := dns.NewRR(record)
	if err != nil {
		t.Error(err)
		return
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	z.records = append(z.records, rr)
}

// point adds an A record for each node.
func (z *zone) point(t *testing.T, host string, nodes ...harness.Node) {
	t.Helper()
	for _, n := range nodes {
		z.add(t, host+". A "+n.Addr)
	}
}

func (z *zone) ServeDNS(w dns.ResponseWriter, m *dns.Msg) {
	z.mu.Lock()
	defer z.mu.Unlock()
	answer := new(dns.Msg).SetReply(m)
	for _, rr := range z.records {
		if q := m.Question[0]; rr.Header().Name == q.Name && rr.Header().Rrtype == q.Qtype {
			answer.Answer = append(answer.Answer, rr)
		}
	}
	if len(answer.Answer) == 0 {
		answer.Ns = z.records[:1]
	}
	_ = w.WriteMsg(answer)
}
