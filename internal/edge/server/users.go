package server

import (
	"context"
	"crypto/x509"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/checks"
)

// userServer serves the API to the swarm's users while this node is a manager and the swarm has users. It implements
// Users.
type userServer struct {
	cfg *Config
	// known is the user data from this manager's copy of the state; nil while there is none.
	known atomic.Pointer[knownUsers]
	// listen is like that of known, but is also set before the swarm has users.
	listen atomic.Pointer[string]
	// changed is signaled when the ports in known may have changed.
	changed chan struct{}
	// server is the TLS certificate that this manager presents to users.
	server atomic.Pointer[serverCert]

	mu     sync.Mutex
	served map[string]error // the result of listening on each address that was tried; nil means served

	streams streams
}

// knownUsers describes where users are served, according to one snapshot of the state.
type knownUsers struct {
	// view returns the newest state.
	view func() *store.Snapshot
	root *pki.Root
	// hosts are the names and addresses at which users reach managers, and ports the ports that they use.
	hosts []string
	ports []uint32
	// listen is the address at which this node listens for the swarm, without port.
	listen string
}

// address returns this node's listen address for a port.
func (k *knownUsers) address(port uint32) string {
	return net.JoinHostPort(k.listen, strconv.Itoa(int(port)))
}

func newUserServer(cfg *Config) *userServer {
	return &userServer{cfg: cfg, changed: make(chan struct{}, 1), served: map[string]error{}}
}

// follow keeps up with the users in a manager's state until ctx ends.
func (u *userServer) follow(ctx context.Context, state replica.State, advertiseHost, listenHost string) {
	if ip, err := netip.ParseAddr(listenHost); err == nil && ip.IsUnspecified() {
		listenHost = "" // all addresses, of IPv4 and IPv6
	}
	u.listen.Store(&listenHost)
	defer u.setKnown(nil)
	at := state.Follow()
	for relevant := true; ; {
		if relevant {
			k, err := knowUsers(at.Snapshot(), advertiseHost, listenHost)
			if err != nil {
				u.cfg.Log.Error("the swarm's users cannot be served", slog.Any("error", err))
			}
			if k != nil {
				k.view = state.View
			}
			if k != nil && u.cfg.LinkHost != "" {
				k.hosts = append(k.hosts, u.cfg.LinkHost)
			}
			u.setKnown(k)
		} else {
			u.streams.check(true)
		}
		events, reset, err := at.Next(ctx)
		if err != nil {
			return
		}
		relevant = reset || slices.ContainsFunc(events, changesRights)
	}
}

// knowUsers extracts the user data from a snapshot; nil if there are no users.
func knowUsers(s *store.Snapshot, advertiseHost, listenHost string) (*knownUsers, error) {
	root, err := users.Authority(s)
	if root == nil || err != nil {
		return nil, err
	}
	k := &knownUsers{root: root, hosts: []string{advertiseHost}, listen: listenHost}
	for _, u := range users.Users(s) {
		for _, c := range u.GetCertificates() {
			if c.GetHost() != "" { // a link may have none
				k.hosts = append(k.hosts, c.GetHost())
			}
			k.hosts = append(k.hosts, c.GetOtherHosts()...)
			if c.GetPort() != 0 { // links are served at the configured web UI address
				k.ports = append(k.ports, c.GetPort())
			}
		}
	}
	slices.Sort(k.hosts)
	slices.Sort(k.ports)
	k.hosts, k.ports = slices.Compact(k.hosts), slices.Compact(k.ports)
	return k, nil
}

// setKnown applies new user data, also to the open streams.
func (u *userServer) setKnown(k *knownUsers) {
	u.known.Store(k)
	select {
	case u.changed <- struct{}{}:
	default:
	}
	u.streams.check(false)
}

// rights returns the current permissions of a user.
func (u *userServer) rights(p *skepv1.Person) (rights, error) {
	k := u.known.Load()
	if k == nil {
		return rights{}, model.ErrNoLeader
	}
	s := k.view()
	access, err := users.AccessOf(s, p)
	return rightsOf(s, access), err
}

// Identify implements Users.
func (u *userServer) Identify(cert *x509.Certificate) (authz.User, bool) {
	if !pki.OfUser(cert) {
		return authz.User{}, false
	}
	// From here on the client is a user or is rejected: a connection can predate this node's user data.
	p := &skepv1.Person{User: cert.Subject.CommonName, Certificate: pki.Digest(cert)}
	found := authz.User{Name: p.GetUser(), Certificate: p.GetCertificate(), Ends: cert.NotAfter}
	k := u.known.Load()
	switch {
	case k == nil:
		found.Err = model.Errorf(model.Unavailable, "this node does not know the swarm's users at the moment: try again, or use another manager")
	case !k.root.IssuedUser(cert):
		found.Err = model.Errorf(model.Denied,
			"the certificate of user %s belongs to another swarm: ask an admin of this one for a file (skep user add %s)", p.GetUser(), p.GetUser())
	case u.cfg.Now().After(cert.NotAfter):
		found.Err = errExpired(k.view(), p.GetUser(), cert.NotAfter)
	default:
		found.Access, found.Identity, found.Err = users.Identify(k.view(), p)
	}
	return found, true
}

func errExpired(s *store.Snapshot, user string, at time.Time) error {
	if users.Find(s, user).GetSso() != nil {
		return model.Errorf(model.Denied, "the certificate of user %s expired at %s: sign in again with `skep login FILE`",
			user, at.Format(time.RFC3339))
	}
	return model.Errorf(model.Denied, "the certificate of user %s expired on %s: ask an admin for a new file (skep user renew %[1]s)",
		user, at.Format(time.DateOnly))
}

// Serving implements Users.
func (u *userServer) Serving(ctx context.Context, port uint32) (trust []byte, err error) {
	for {
		if k := u.known.Load(); k != nil {
			u.mu.Lock()
			err, tried := u.served[k.address(port)]
			u.mu.Unlock()
			if tried && err == nil && u.hasHost(k.address(port)) {
				return trustIn(u.cfg.TLSFiles())
			}
			if tried {
				return nil, err
			}
		}
		if backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return nil, model.Errorf(model.Unavailable, "this manager does not serve users at port %d yet", port)
		}
	}
}

// Listen implements Users.
func (u *userServer) Listen(port uint32) string {
	listen := u.listen.Load()
	if listen == nil || u.hasHost(net.JoinHostPort(*listen, strconv.Itoa(int(port)))) {
		return ""
	}
	return *listen
}

// check reports a port that users need and that this manager cannot bind.
func (u *userServer) check() checks.Check {
	return checks.Check{
		Name: "users", Lost: "the swarm's users cannot reach this manager",
		Remedy: "free the port, or issue user files with another port: skep user renew NAME --port PORT",
		Fresh:  30 * time.Second, Probe: func(context.Context) error {
			u.mu.Lock()
			defer u.mu.Unlock()
			for _, addr := range slices.Sorted(maps.Keys(u.served)) {
				if err := u.served[addr]; err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// run serves users where they need it until ctx ends.
func (u *userServer) run(ctx context.Context, group *errgroup.Group, handler http.Handler) error {
	open := map[string]context.CancelFunc{} // by address
	for {
		want := map[string]bool{}
		if k := u.known.Load(); k != nil {
			for _, port := range k.ports {
				want[k.address(port)] = true
			}
		}
		for addr, stop := range open {
			if !want[addr] {
				stop()
				u.forget(addr)
				delete(open, addr)
			}
		}
		for addr := range want {
			if open[addr] != nil {
				continue
			}
			one, stop := context.WithCancel(ctx)
			open[addr] = stop
			group.Go(func() error {
				u.serve(one, group, addr, handler)
				return nil
			})
		}
		select {
		case <-ctx.Done():
			for _, stop := range open {
				stop()
			}
			return nil
		case <-u.changed:
		}
	}
}

// serve serves users at one address until ctx ends. Failures are recorded and retried.
func (u *userServer) serve(ctx context.Context, group *errgroup.Group, addr string, handler http.Handler) {
	if u.hasHost(addr) {
		u.setServed(ctx, addr, nil)
		return
	}
	t := backoff.NewRetries(u.cfg.Log, "users of the swarm at "+addr)
	for {
		listen, err := u.cfg.ListenForUsers(ctx, addr)
		u.setServed(ctx, addr, err)
		if err == nil {
			t.Recovered()
			u.cfg.Log.Info("serving the API to the swarm's users", slog.String("addr", addr))
			serveListener(ctx, group, u.protect(u.tls, true)(listen), authz.ForUsers(handler))
			return
		}
		if backoff.Sleep(ctx, t.Failed(err)) != nil {
			return
		}
	}
}

// setServed records whether users are served at an address, unless ctx has ended and the address is no longer needed.
func (u *userServer) setServed(ctx context.Context, addr string, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if ctx.Err() == nil {
		u.served[addr] = err
	}
}

func (u *userServer) forget(addr string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.served, addr)
}

// hasHost reports whether a configured TLS host of the API has the same port as at, and so already serves users. A host
// on a loopback address counts only if at has that address too.
func (u *userServer) hasHost(at string) bool {
	listen, port, _ := net.SplitHostPort(at)
	return !u.cfg.Clear && slices.ContainsFunc(u.cfg.Hosts, func(host string) bool {
		network, addr, _ := strings.Cut(host, "://")
		name, p, err := net.SplitHostPort(addr)
		ip, _ := netip.ParseAddr(name) // zero for a host name
		return network == "tcp" && err == nil && p == port && (!ip.IsLoopback() || name == listen)
	})
}
