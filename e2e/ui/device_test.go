package ui

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/miekg/dns"

	"github.com/skep-dev/skep/e2e/harness"
)

// uiHost is the name of the web UI, and siblingHost that of an application on the same site.
const uiHost, siblingHost = "admin.example.test", "shop.example.test"

// The screens at which pages outside the web UI's frame are inspected.
var smallAndLarge = []screen{{"phone", 390, 740, "dark"}, {"laptop", 1280, 768, "light"}}

// namedSwarm is a swarm whose managers serve the web UI at uiHost, and a host beside it for browsers and providers.
type namedSwarm struct {
	*harness.Example

	host *harness.ExternalHost
	// launcher starts Chromium on that host, where uiHost has the addresses of all managers.
	launcher string
}

func newNamedSwarm(t *testing.T, managers int) *namedSwarm {
	t.Helper()
	t.Setenv("NO_PROXY", "*") // also for the daemons
	swarm := harness.NewSwarm(t, managers, 0)
	s := &namedSwarm{Example: &harness.Example{Swarm: swarm, Dir: t.TempDir()}, host: swarm.NewExternalHost(t)}
	s.LoadImages(t)
	dir := t.TempDir()
	s.serveDNS(t)
	s.launcher = filepath.Join(dir, "chromium")
	script := fmt.Sprintf(`#!/bin/sh
exec nsenter --net=%s unshare --mount sh -c \
	'mount --bind %s/resolv.conf /etc/resolv.conf && exec chromium --no-proxy-server --ignore-certificate-errors "$@"' - "$@"
`, s.host.NetNS, dir)
	for name, text := range map[string]string{"resolv.conf": "nameserver " + s.host.Addr.String() + "\n", "chromium": script} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// serveDNS answers queries on the host. Chromium would take only one address of a name from /etc/hosts.
func (s *namedSwarm) serveDNS(t *testing.T) {
	t.Helper()
	addresses := map[string][]string{siblingHost + ".": {s.host.Addr.String()}}
	for _, n := range s.Nodes {
		addresses[uiHost+"."] = append(addresses[uiHost+"."], n.Addr)
	}
	server := &dns.Server{Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply, q := new(dns.Msg).SetReply(query), query.Question[0]
		for _, addr := range addresses[strings.ToLower(q.Name)] {
			if q.Qtype == dns.TypeA {
				header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 300}
				reply.Answer = append(reply.Answer, &dns.A{Hdr: header, A: net.ParseIP(addr)})
			}
		}
		_ = w.WriteMsg(reply) // the browser asks again
	})}
	harness.Run(t, "nsenter", "--net="+s.host.NetNS, "ip", "link", "set", "lo", "up")
	if err := harness.InNetNS(s.host.NetNS, func() (err error) {
		server.PacketConn, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp", s.host.Addr.String()+":53")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.ActivateAndServe() }() // it ends with its socket
	t.Cleanup(func() { _ = server.PacketConn.Close() })
}

// openBrowser starts a browser of its own with the profile in a directory. quit closes it as a user would.
func (s *namedSwarm) openBrowser(t *testing.T, profile string) (_ *tab, quit func()) {
	t.Helper()
	ctx, end := chromedp.NewContext(t.Context(),
		chromedp.WithAllocatorOptions(chromedp.ExecPath(s.launcher), chromedp.NoSandbox, chromedp.UserDataDir(profile)))
	p := prepare(ctx, t, end, 1280, 768)
	return p, sync.OnceFunc(func() {
		if err := chromedp.Cancel(ctx); err != nil {
			t.Errorf("close the browser: %v", err)
		}
	})
}

// addLink returns a new link of a user.
func (s *namedSwarm) addLink(t *testing.T, args string) string {
	t.Helper()
	_, link, _ := strings.Cut(s.Sh(t, "skep ui link add "+args), "https://")
	return "https://" + strings.Fields(link)[0]
}

// open loads a page, and waits for some texts.
func (p *tab) open(t *testing.T, url string, texts ...string) {
	t.Helper()
	js[bool](t, p, fmt.Sprintf("(document.body.hidden = true, location.assign(%q), true)", url))
	p.shows(t, time.Minute, texts...)
}

// choose clicks the link or button whose text begins with label, and waits for some texts.
func (p *tab) choose(t *testing.T, label string, texts ...string) {
	t.Helper()
	p.shows(t, time.Minute, label)
	js[bool](t, p, fmt.Sprintf(
		"([...document.querySelectorAll('a, button')].find((e) => e.checkVisibility() && e.innerText.trim().startsWith(%q)).click(), true)", label))
	p.shows(t, time.Minute, texts...)
}
