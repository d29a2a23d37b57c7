package cmdutil

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/go-connections/tlsconfig"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/edge/multiplex"
	"github.com/skep-dev/skep/internal/platform/buildsecrets"
)

// session opens the connections of a command to one server.
type session interface {
	Dial(ctx context.Context) (net.Conn, error)
	Close()
}

// Dial returns a client of a daemon at a socket or a TCP address. The caller closes it.
func Dial(e Endpoint) (*client.Client, error) {
	config, err := e.tlsConfig()
	if err != nil {
		return nil, err
	}
	if config == nil {
		return newClient(e.Host, client.WithHost(e.Host))
	}
	transport := withTransport(&http.Transport{TLSClientConfig: config})
	if !e.hasOwnTLS() {
		return newClient(e.Host, client.WithHost(e.Host), transport)
	}
	return newClient(e.Host, transport, client.WithHost(e.Host)) // which adds the proxy of the environment
}

// Dial is like the function Dial, but also accepts ssh:// hosts. Over SSH and TLS, all requests share one connection,
// which ends with the command.
func (a *App) Dial(e Endpoint) (*client.Client, error) {
	if strings.HasPrefix(e.Host, sshconn.Scheme) {
		server, err := a.SSHServer(e.Host)
		if err != nil {
			return nil, err
		}
		dial := a.keep(server.Dialer(e.Engine, strings.TrimPrefix(daemonconfig.DefaultHost, "unix://")))
		return newClient(e.Host, client.WithHost(server.URL()), client.WithDialContext(dial))
	}
	config, err := e.tlsConfig()
	if err != nil {
		return nil, err
	}
	address, err := client.ParseHostURL(e.Host)
	isTLS := err == nil && address.Scheme == "tcp" && config != nil
	if !isTLS || a.SeparateConnections || e.hasOwnTLS() && hasProxy(address.Host) {
		return Dial(e)
	}
	dial := a.keep(multiplex.NewTLSDialer(address.Host, config))
	// Docker's client takes DialContext for the connections that it upgrades.
	return newClient(e.Host, client.WithHost(e.Host), client.WithScheme("https"),
		withTransport(&http.Transport{DialContext: dial, DialTLSContext: dial}))
}

// keep has a session closed at the end of the command, and returns its dial function.
func (a *App) keep(s session) func(ctx context.Context, network, addr string) (net.Conn, error) {
	a.sessions = append(a.sessions, s)
	return func(ctx context.Context, _, _ string) (net.Conn, error) { return s.Dial(ctx) }
}

// maxConcurrency stays below the number of streams that a session opens without waiting for the server.
const maxConcurrency = 128

// Concurrency returns how many requests the command should send at once. Call it after Manager.
func (a *App) Concurrency() int {
	needsLogins := slices.ContainsFunc(a.sessions, func(s session) bool {
		d, isSSH := s.(*sshconn.Dialer)
		return isSSH && !d.IsMultiplexed()
	})
	if needsLogins {
		return 1
	}
	return maxConcurrency
}

// hasProxy reports whether the environment selects an HTTPS proxy for an address.
func hasProxy(addr string) bool {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: addr}})
	return proxy != nil || err != nil
}

func withTransport(t *http.Transport) client.Opt {
	return client.WithHTTPClient(&http.Client{Transport: t, CheckRedirect: client.CheckRedirect})
}

func newClient(host string, opts ...client.Opt) (*client.Client, error) {
	c, err := client.New(append(opts, client.WithUserAgent("skep"), client.WithHTTPRequestHook(buildsecrets.AddHeader))...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", host, err)
	}
	return c, nil
}

// hasOwnTLS reports whether the certificates of an endpoint are those of a context, and not of DOCKER_CERT_PATH.
func (e Endpoint) hasOwnTLS() bool { return e.file != nil || e.ca != "" || e.cert != "" }

// tlsConfig returns the TLS configuration of an endpoint, or nil if it has none.
func (e Endpoint) tlsConfig() (*tls.Config, error) {
	if e.file != nil {
		config, err := e.file.tlsConfig()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", e.path, err)
		}
		return config, nil
	}
	o := tlsconfig.Options{CAFile: e.ca, CertFile: e.cert, KeyFile: e.key, ExclusiveRootPools: true}
	if !e.hasOwnTLS() {
		dir, _ := os.LookupEnv(client.EnvOverrideCertPath)
		verify, _ := os.LookupEnv(client.EnvTLSVerify)
		if dir == "" || !strings.HasPrefix(e.Host, "tcp://") {
			return nil, nil
		}
		in := func(name string) string { return filepath.Join(dir, name+".pem") }
		o = tlsconfig.Options{CAFile: in("ca"), CertFile: in("cert"), KeyFile: in("key"), InsecureSkipVerify: verify == ""}
	}
	config, err := tlsconfig.Client(o)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: configure TLS: %w", e.Host, err)
	}
	return config, nil
}
