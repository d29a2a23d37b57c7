package https

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestCertificates obtains certificates from Pebble by HTTP-01 and TLS-ALPN-01, from the local authority, and from a secret.
func TestCertificates(t *testing.T) {
	t.Parallel()
	const shop, blog = "shop.example.com", "blog.example.com"
	p := startPebble(t, harness.NewSwarm(t, 1, 3))
	z := p.serveZone(t)
	p.Docker(t, "w3", "swarm", "leave")
	p.Docker(t, "m1", "node", "rm", "--force", "w3")
	other, err := harness.ListenIn(t.Context(), p.Node(t, "w1").PID, ":80")
	if err != nil {
		t.Fatal(err)
	}
	if out := p.enable(t); !strings.Contains(out, "another program listens on port 80 of w1:") || strings.Contains(out, "port 443 of") {
		t.Errorf("enable prints:\n%s", out)
	}
	_ = other.Close()
	first := []string{"m1", "w1", "w2"}

	t.Log("the local authority")
	p.route(t, "shop.test")
	local := x509.NewCertPool()
	local.AppendCertsFromPEM([]byte(p.skep(t, "https", "root")))
	leaf := p.wantCertificate(t, "shop.test", local, nil, first...)
	p.skep(t, "https", "renew", "--all")
	p.wantCertificate(t, "shop.test", local, leaf, first...)
	if p.mu.Lock(); len(p.accepted) > 0 {
		t.Errorf("the authority was contacted without a public name: %v", p.accepted)
	}
	p.mu.Unlock()

	t.Log("DNS arrives late, and points at three nodes")
	p.route(t, shop)
	p.WantProblem(t, "m1", 30*time.Second, shop, "does not resolve")
	z.point(t, shop, p.Node(t, "m1"), p.Node(t, "w1"), p.Node(t, "w2"))
	leaf = p.wantCertificate(t, shop, p.roots, nil, first...)
	p.Docker(t, "w3", "swarm", "join", "--token", p.Docker(t, "m1", "swarm", "join-token", "-q", "worker"), p.Node(t, "m1").Addr+":2377")
	p.route(t, "shop.test")
	p.route(t, shop)
	if !p.wantCertificate(t, shop, p.roots, nil).Equal(leaf) {
		t.Error("the certificate has changed")
	}
	p.wantOrders(t, 1, 1)

	t.Log("the account gets a new key, and is then replaced")
	if rolled, replaced := p.skep(t, "https", "rotate-account"), p.skep(t, "https", "rotate-account", "--replace"); rolled == replaced ||
		!strings.Contains(rolled, "with a new key") || !strings.Contains(replaced, "deactivated the former") {
		t.Errorf("the commands print %q and %q", rolled, replaced)
	}
	if p.mu.Lock(); p.accepted["rollover-account-key"] != 1 || p.accepted["my-account"] != 1 {
		t.Errorf("Pebble has accepted %v, want a rollover and a deactivation", p.accepted)
	}
	p.mu.Unlock()

	t.Log("port 80 is closed")
	harness.Run(t, "nsenter", "--net="+p.lan.NetNS, "nft",
		"add table ip closed; add chain ip closed out { type filter hook output priority 0; }; add rule ip closed out tcp dport 80 reject")
	z.point(t, blog, p.Node(t, "w2"))
	p.route(t, shop, blog)
	p.wantCertificate(t, blog, p.roots, nil)
	p.wantOrders(t, 3, 2)
	p.WantProblem(t, "m1", 30*time.Second)

	t.Log("both ports are closed")
	harness.Run(t, "nsenter", "--net="+p.lan.NetNS, "nft", "add rule ip closed out ip daddr "+p.lan.Addr.Next().String()+" reject")
	z.add(t, "wrong.example.com. A "+p.lan.Addr.Next().String())
	p.route(t, shop, "wrong.example.com")
	p.WantProblem(t, "m1", time.Minute, "wrong.example.com", "http-01: the authority reports", "tls-alpn-01", "no routing node is known by")

	t.Log("a certificate from a secret, and its rotation")
	p.route(t, shop)
	for i := range 2 {
		chain, key := selfSigned(t, &x509.Certificate{DNSNames: []string{"*.example.com"}})
		file, own := p.write(t, "own.pem", slices.Concat(key, chain)), x509.NewCertPool()
		if own.AppendCertsFromPEM(chain); i == 0 {
			p.Docker(t, "m1", "secret", "create", "tls", file)
			p.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--label-add", "skep.https.certificate=tls", "web")
		} else {
			(&harness.Project{Swarm: p.Swarm}).Must(t, string(slices.Concat(chain, key)), "secret rotate tls")
		}
		p.wantCertificate(t, shop, own, nil)
	}
	p.WantProblem(t, "m1", 30*time.Second)

	if shown := p.skep(t, "audit", "--json") + p.DaemonLog(t, "m1"); strings.Contains(shown, eabSecret) || strings.Contains(shown, "PRIVATE KEY") {
		t.Error("the audit log or the daemon's log has a secret")
	}
	if out, err := p.Skep(t, "m1", "https", "disable"); err == nil || !strings.Contains(out, "service web") {
		t.Errorf("with a route, disable prints %q", out)
	}
	p.skep(t, "https", "disable", "--force")
	harness.Eventually(t, 30*time.Second, "the port is closed", func() error {
		_, err := p.handshake(t.Context(), p.Node(t, "w1"), shop, nil)
		if err == nil {
			return errors.New("the handshake succeeds")
		}
		return harness.Contains(err.Error(), "connection refused")
	})
}

// TestCertificateLeaderChanges kills the leader after each step of an order, before it receives the response.
func TestCertificateLeaderChanges(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const host = "shop.example.com"
	p := startPebble(t, harness.NewSwarm(t, 3, 1))
	p.serveZone(t).point(t, host, p.Node(t, "w1"))
	p.enable(t)
	reached, killed := make(chan string), make(chan struct{})
	steps := []string{"sign-me-up", "order-plz", "my-order", "authZ", "chalZ", "finalize-order", "certZ"}
	var seen sync.Map
	p.mu.Lock()
	p.after = func(step string) bool {
		if _, again := seen.LoadOrStore(step, true); again || !slices.Contains(steps, step) {
			return false
		}
		select {
		case reached <- step:
			<-killed
		case <-t.Context().Done():
		}
		return true
	}
	p.mu.Unlock()
	p.route(t, host)
	for range steps {
		select {
		case step := <-reached:
			var leader string
			harness.Eventually(t, time.Minute, "a leader", func() error {
				var err error
				for _, m := range p.ByRole("manager") {
					leader, err = p.Leader(t, m)
					if err == nil {
						break
					}
				}
				return err
			})
			t.Logf("killing %s after %s", leader, step)
			p.Dev(t, "kill", leader)
			killed <- struct{}{}
			p.Dev(t, "start", leader)
		case <-time.After(90 * time.Second):
			t.Fatal("the order does not continue")
		}
	}
	p.wantCertificate(t, host, p.roots, nil)
	p.wantOrders(t, 2, 1) // the URL of the first order was lost
	p.WantProblem(t, "m1", 90*time.Second)
}

// TestCertificateBackup checks that a restored swarm serves its certificates without an order, and keeps its account.
func TestCertificateBackup(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const host = "shop.example.com"
	p := startPebble(t, harness.NewSwarm(t, 1, 0))
	p.serveZone(t).point(t, host, p.Nodes...)
	p.enable(t)
	p.route(t, host)
	leaf := p.wantCertificate(t, host, p.roots, nil)
	key, file := filepath.Join(p.dir, "backup.key"), filepath.Join(p.dir, "swarm.backup")
	recipient := regexp.MustCompile(`age1\w+`).FindString(p.skep(t, "backup", "keygen", "-o", key))
	p.skep(t, "backup", "create", "-r", recipient, "-o", file)
	p.Docker(t, "m1", "swarm", "leave", "--force")
	p.skep(t, "backup", "restore", "-i", key, "--advertise-addr", p.Node(t, "m1").Addr, file)
	if !p.wantCertificate(t, host, p.roots, nil).Equal(leaf) {
		t.Error("the certificate has changed")
	}
	p.skep(t, "https", "renew", host)
	p.wantCertificate(t, host, p.roots, leaf)
	p.wantOrders(t, 2, 2)
}

// TestCertificateRenewal checks that no handshake fails while certificates of a minute's life are renewed.
func TestCertificateRenewal(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const host = "shop.example.com"
	p := startPebble(t, harness.NewSwarm(t, 1, 2))
	p.serveZone(t).point(t, host, p.Nodes...)
	p.enable(t, "--profile", "minute")
	p.route(t, host)
	p.wantCertificate(t, host, p.roots, nil)
	var clients sync.WaitGroup
	for _, n := range p.Nodes {
		clients.Go(func() {
			serials, handshakes := map[string]bool{}, 0
			for end := time.Now().Add(100 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				leaf, err := p.handshake(t.Context(), n, host, p.roots)
				if err != nil {
					t.Error(err)
					return
				}
				serials[leaf.SerialNumber.String()] = true
				handshakes++
			}
			if t.Logf("%s: %d handshakes, %d certificates", n.Name, handshakes, len(serials)); len(serials) < 3 {
				t.Errorf("%s has served too few certificates", n.Name)
			}
		})
	}
	clients.Wait()
}

// TestCertificateRenewalWindow checks that a changed profile and a moved renewal window are followed. It has a swarm of its
// own, because early renewals of short-lived certificates can use up a host's weekly limit.
func TestCertificateRenewalWindow(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const host = "shop.example.com"
	p := startPebble(t, harness.NewSwarm(t, 1, 2))
	p.serveZone(t).point(t, host, p.Nodes...)
	p.enable(t, "--profile", "minute")
	p.route(t, host)
	leaf := p.wantCertificate(t, host, p.roots, nil)
	p.skep(t, "https", "enable", "--profile", "default")
	for time.Until(leaf.NotAfter) < time.Hour {
		leaf = p.wantCertificate(t, host, p.roots, leaf)
	}
	window := func(ago time.Duration) string { return time.Now().Add(-ago).UTC().Format(time.RFC3339) }
	body, _ := json.Marshal(map[string]string{
		"Certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw})),
		"ARIResponse": fmt.Sprintf(`{"suggestedWindow": {"start": %q, "end": %q}}`, window(2*time.Hour), window(time.Hour)),
	})
	if _, err := p.manage(t, http.MethodPost, "/set-renewal-info/", string(body)); err != nil {
		t.Fatal(err)
	}
	p.wantCertificate(t, host, p.roots, leaf)
}

// TestCertificateRFC2136 obtains a wildcard and its domain, which share a record behind a CNAME, with updates to Knot.
func TestCertificateRFC2136(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const secret = "a25vdC10c2lnLXNlY3JldC0wMTIzNDU2Nzg5YWJjZGU="
	if _, err := os.Stat("/usr/sbin/knotd"); err != nil {
		t.Skip("needs Debian's package knot")
	}
	p := startPebble(t, harness.NewSwarm(t, 1, 0))
	server := p.lan.Addr.String()
	p.write(t, "example.com.zone", []byte("$TTL 1\nns A "+server+"\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\n_acme-challenge CNAME challenges\n"))
	p.start(t, exec.Command("/usr/sbin/knotd", "-c", p.write(t, "knot.conf", fmt.Appendf(nil, `
server:
  rundir: %[1]s
  listen: %[2]s@53
database:
  storage: %[1]s
key:
  - id: skep
    algorithm: hmac-sha256
    secret: %[3]s
acl:
  - id: update
    key: skep
    action: update
zone:
  - domain: example.com
    storage: %[1]s
    acl: update
`, p.dir, server, secret))))
	p.enable(t)
	p.route(t, "*.example.com")
	p.WantProblem(t, "m1", 30*time.Second, "a wildcard needs the DNS-01 challenge")
	p.skep(t, "https", "enable", "--dns-server", server, "--dns-tsig", "skep:d3Jvbmc=")
	p.WantProblem(t, "m1", 30*time.Second, "challenges.example.com", "refuses the update with BADSIG")
	p.skep(t, "https", "enable", "--dns-tsig", "hmac-sha256:skep:"+secret)
	p.route(t, "*.example.com", "example.com")
	p.wantCertificate(t, "shop.example.com", p.roots, nil)
	p.wantCertificate(t, "example.com", p.roots, nil)
	harness.Eventually(t, 30*time.Second, "the records are removed", func() error {
		return harness.InNetNS(p.lan.NetNS, func() error {
			answer, err := dns.Exchange(new(dns.Msg).SetQuestion("challenges.example.com.", dns.TypeTXT), server+":53")
			if err == nil && len(answer.Answer) > 0 {
				err = fmt.Errorf("left: %v", answer.Answer)
			}
			return err
		})
	})
	p.WantProblem(t, "m1", 30*time.Second)
}

// TestCertificateDNSJob obtains a wildcard with a job that calls a provider's API, which fails at first.
func TestCertificateDNSJob(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	p := startPebble(t, harness.NewSwarm(t, 1, 1))
	z := p.serveZone(t)
	var published, removed sync.Map
	var up atomic.Bool
	provider := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch record := r.FormValue("record") + " TXT " + r.FormValue("value"); {
		case !up.Load():
			w.WriteHeader(http.StatusForbidden)
		case r.URL.Path == "/present":
			z.add(t, record)
			published.Store(record, true)
		case r.URL.Path == "/cleanup":
			removed.Store(record, true)
		}
	})}
	l := p.listen(t, 8053)
	go func() { _ = provider.Serve(l) }()
	t.Cleanup(func() { _ = provider.Close() })
	p.enable(t)
	p.CreateService(t, "m1", "hook", []string{"--detach", "--replicas", "0", "--entrypoint", "/bin/busybox"}, "sh", "-c",
		`/bin/busybox wget -O- 2>&1 "http://`+p.lan.Addr.String()+`:8053/$SKEP_DNS_ACTION?record=$SKEP_DNS_RECORD&value=$SKEP_DNS_VALUE"`)
	p.skep(t, "https", "enable", "--dns-job", "hook")
	p.route(t, "*.example.com")
	p.WantProblem(t, "m1", time.Minute, "cannot publish the record", "skep logs hook-present-")
	job := p.Docker(t, "m1", "service", "ls", "--filter", "name=hook-present", "--format", "{{.Name}}")
	if logs := p.skep(t, "logs", job); !strings.Contains(logs, "403") {
		t.Errorf("the failed job's logs are %q", logs)
	}
	up.Store(true)
	p.skep(t, "https", "renew", "*.example.com")
	p.wantCertificate(t, "shop.example.com", p.roots, nil)
	harness.Eventually(t, time.Minute, "the record and the jobs are removed", func() error {
		for record := range published.Range {
			if _, ok := removed.Load(record); !ok {
				return fmt.Errorf("record %v is left", record)
			}
		}
		if left := p.Docker(t, "m1", "service", "ls", "-q", "--filter", "name=hook-"); left != "" {
			return fmt.Errorf("jobs are left: %s", left)
		}
		return nil
	})
	p.WantProblem(t, "m1", 30*time.Second)
}
