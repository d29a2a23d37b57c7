package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/process"
)

// keeperCommand makes this test's program a keeper.
const keeperCommand = "keeper-of-the-test"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == keeperCommand {
		if err := ServeArgs(context.Background(), os.Args[2:], slog.New(slog.NewTextHandler(os.Stderr, nil))); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// node is where a keeper may run.
type node struct {
	t      *testing.T
	config Config
	space  int
}

func newNode(t *testing.T) *node {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for the sockets of other network namespaces")
	}
	dir := t.TempDir()
	program := filepath.Join(dir, "program")
	install(t, program)
	n := &node{t: t, config: Config{
		Program: []string{program, keeperCommand}, Socket: filepath.Join(dir, "sock"), LogFile: filepath.Join(dir, "log"),
		Log: slog.New(slog.DiscardHandler),
	}}
	n.space = newSpace(t)
	t.Cleanup(func() {
		if err := detached.End(context.Background(), n.config.Socket); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the keeper says: %s", process.Tail(n.config.LogFile, 4000))
		}
	})
	return n
}

// install copies the test binary to a path, replacing any file there.
func install(t *testing.T, path string) {
	t.Helper()
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(own)
	if err == nil {
		err = os.WriteFile(path+".new", data, 0o755)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// newSpace returns a network namespace with a loopback.
func newSpace(t *testing.T) int {
	t.Helper()
	made := make(chan int, 1)
	failed := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // the thread ends with its namespace
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			failed <- err
			return
		}
		s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			failed <- err
			return
		}
		defer unix.Close(s)
		req, err := unix.NewIfreq("lo")
		if err == nil {
			req.SetUint16(unix.IFF_UP)
			err = unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, req)
		}
		if err != nil {
			failed <- err
			return
		}
		fd, err := ownSpace()
		if err != nil {
			failed <- err
			return
		}
		made <- fd
	}()
	select {
	case fd := <-made:
		t.Cleanup(func() { _ = unix.Close(fd) })
		return fd
	case err := <-failed:
		t.Fatal(err)
		return -1
	}
}

// daemon is one run of a daemon.
type daemon struct {
	*Keeper

	found []Ports // of the sandboxes that it was started with
	stop  func()
}

// start starts a daemon with the sandboxes of running containers. Like a real one, it requests them before it runs.
func (n *node) start(found ...Sandbox) *daemon {
	n.t.Helper()
	k, err := New(n.config)
	if err != nil {
		n.t.Fatal(err)
	}
	var at []Ports
	for _, b := range found {
		ports, err := k.Answer(n.space, loopback, b)
		if err != nil {
			n.t.Fatal(err)
		}
		at = append(at, ports)
	}
	ctx, cancel := context.WithCancel(context.Background())
	d := &daemon{Keeper: k, found: at}
	var running sync.WaitGroup
	d.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		if err := k.Close(); err != nil {
			n.t.Error(err)
		}
	})
	n.t.Cleanup(d.stop)
	running.Go(func() {
		if err := k.Run(ctx); err != nil {
			n.t.Error(err)
		}
	})
	return d
}

func (n *node) answer(d *daemon, b Sandbox) Ports {
	n.t.Helper()
	at, err := d.Answer(n.space, loopback, b)
	if err != nil {
		n.t.Fatal(err)
	}
	return at
}

// ask returns the addresses of a name, or the response code if there are none.
func (n *node) ask(at Ports, network, name string) (string, error) {
	port := at.UDP
	if network == "tcp" {
		port = at.TCP
	}
	var conn net.Conn
	err := within(n.space, func() (err error) {
		conn, err = net.Dial(network, netip.AddrPortFrom(loopback, port).String())
		return err
	})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	client := dns.Client{Net: network, Timeout: 20 * time.Second}
	m, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	var out []string
	for _, rr := range m.Answer {
		if a, ok := rr.(*dns.A); ok {
			out = append(out, a.A.String())
		}
	}
	slices.Sort(out)
	if len(out) == 0 {
		return dns.RcodeToString[m.Rcode], nil
	}
	return strings.Join(out, " "), nil
}

func (n *node) want(at Ports, name, want string) {
	n.t.Helper()
	for _, network := range []string{"udp", "tcp"} {
		if got, err := n.ask(at, network, name); err != nil || got != want {
			n.t.Errorf("%s by %s: %q, %v, want %q", name, network, got, err, want)
		}
	}
}

// asking resolves a name continuously until the returned function is called, which fails the test if a query was lost.
func (n *node) asking(at Ports, name, want string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, network := range []string{"udp", "tcp"} {
		all.Go(func() {
			count := 0
			for ; ctx.Err() == nil; count++ {
				if got, err := n.ask(at, network, name); err != nil || got != want {
					n.t.Errorf("question %d by %s: %q, %v", count, network, got, err)
					return
				}
			}
			n.t.Logf("%d questions by %s", count, network)
		})
	}
	return func() {
		cancel()
		all.Wait()
	}
}

func web(addr string) dnsnames.Update {
	return dnsnames.Update{
		Networks: []dnsnames.Network{{ID: "n1", Name: "net"}},
		Endpoints: []dnsnames.Endpoint{
			{Key: dnsnames.Key{Network: "n1", Task: "t1"}, Name: "web", Routable: true, Addrs: []netip.Addr{netip.MustParseAddr(addr)}},
		},
	}
}

func (n *node) keeper() process.Process {
	n.t.Helper()
	c, err := detached.Dial(n.config.Socket)
	if err != nil {
		n.t.Fatal(err)
	}
	defer c.Close()
	p, err := detached.Peer(c)
	if err != nil {
		n.t.Fatal(err)
	}
	return p
}

// No query is lost while the daemon is down, when the next one adopts the keeper, or when it replaces the keeper with a
// newly installed program. DNS resumes at once after the keeper is killed.
func TestDNSOutlivesTheDaemon(t *testing.T) {
	n := newNode(t)
	first := n.start()
	first.Learn(web("10.0.0.2"), true)
	sandbox := Sandbox{ID: "c1", Networks: []string{"n1"}, Own: map[string][]netip.Addr{"me": {netip.MustParseAddr("10.0.0.9")}}}
	at := n.answer(first, sandbox)
	n.answer(first, Sandbox{ID: "gone", Networks: []string{"n1"}})
	n.want(at, "web", "10.0.0.2")
	n.want(at, "me", "10.0.0.9")
	n.want(at, "example.org", "NXDOMAIN")

	stop := n.asking(at, "web", "10.0.0.2")
	keeper := n.keeper()
	first.stop()
	if !keeper.Alive() {
		t.Fatal("the keeper ended with the daemon")
	}
	second := n.start(sandbox)
	second.Learn(web("10.0.0.2"), true)
	if again := second.found[0]; again != at {
		t.Errorf("answered at %v, before at %v", again, at)
	}
	if now := n.keeper(); now != keeper {
		t.Errorf("the keeper is %v, was %v", now, keeper)
	}
	second.stop()

	install(t, n.config.Program[0])
	third, err := New(n.config)
	if err != nil {
		t.Fatal(err)
	}
	third.Learn(web("10.0.0.2"), true)
	if again, err := third.Answer(n.space, loopback, sandbox); again != at || err != nil {
		t.Errorf("answered at %v, %v, before at %v", again, err, at)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = third.Run(ctx) })
	if err := keeper.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	newer := n.keeper()
	stop()
	if newer == keeper {
		t.Error("the keeper was not replaced")
	}

	if err := newer.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.want(at, "web", "10.0.0.2")
	third.Learn(web("10.0.0.3"), true)
	n.want(at, "web", "10.0.0.3")
	if counts, err := third.Answered(t.Context()); err != nil || counts["skep"] == 0 {
		t.Errorf("answered %v, %v", counts, err)
	}
	keeper = n.keeper()
	if err := third.Forget("c1"); err != nil {
		t.Error(err)
	}
	if _, err := third.Answered(t.Context()); err != nil { // the keeper has received it
		t.Error(err)
	}
	cancel()
	running.Wait()
	if err := third.Close(); err != nil {
		t.Error(err)
	}
	if err := keeper.Wait(t.Context()); err != nil {
		t.Errorf("with nothing to do the keeper runs on: %v", err)
	}
}

// Without a program, DNS is served in the daemon's process.
func TestInProcess(t *testing.T) {
	n := newNode(t)
	k, err := New(Config{Log: n.config.Log})
	if err != nil {
		t.Fatal(err)
	}
	k.Learn(web("10.0.0.2"), true)
	at, err := k.Answer(n.space, loopback, Sandbox{ID: "c1", Networks: []string{"n1"}})
	if err != nil {
		t.Fatal(err)
	}
	n.want(at, "web", "10.0.0.2")
	if err := k.Renew(t.Context(), Now(), "c1"); err == nil {
		t.Error("a lease that ends with the daemon was granted")
	}
	if err := k.Close(); err != nil {
		t.Error(err)
	}
}

// A sandbox's sockets keep its namespace alive, with its links and addresses. A daemon that finds no containers must
// report that too.
func TestSandboxesOfAKilledDaemon(t *testing.T) {
	n := newNode(t)
	first := n.start()
	at := n.answer(first, Sandbox{ID: "half started", Networks: []string{"n1"}})
	n.want(at, "web", "NXDOMAIN")
	first.stop()

	second := n.start()
	if _, err := second.call(t.Context(), &request{}); err != nil { // the keeper has received everything
		t.Fatal(err)
	}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if _, err := n.ask(at, "tcp", "web"); errors.Is(err, unix.ECONNREFUSED) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the keeper still answers for a container that is gone")
		}
	}
}
