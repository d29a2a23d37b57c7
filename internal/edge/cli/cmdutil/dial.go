package cmdutil

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/docker/go-connections/tlsconfig"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/platform/buildsecrets"
)

// session holds connections until the command ends.
type session interface{ Close() }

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

// Dial is like the function Dial, but also accepts ssh:// hosts, and fails requests to a daemon that stops responding.
// Over SSH and TLS, all requests share one connection, which ends with the command.
func (a *App) Dial(e Endpoint) (*client.Client, error) {
	l, err := a.newLink(e, timeouts{connect: 10 * time.Second, silence: 30 * time.Second})
	if err != nil {
		return nil, err
	}
	return l.client(l.Dial)
}

// maxConcurrency stays below the number of streams that a session opens without waiting for the server.
const maxConcurrency = 128

// Concurrency returns how many requests the command should send at once. Call it after Manager.
func (a *App) Concurrency() int {
	var overSSH, multiplexed bool // the client may have passed over other managers
	for _, s := range a.sessions {
		if d, ok := s.(*sshconn.Dialer); ok {
			overSSH, multiplexed = true, multiplexed || d.IsMultiplexed()
		}
	}
	if overSSH && !multiplexed {
		return 1
	}
	return maxConcurrency
}

// hasProxy reports whether Docker's client would reach an endpoint through a proxy of the environment.
func (e Endpoint) hasProxy() bool {
	address, isTCP := strings.CutPrefix(e.Host, "tcp://")
	config, _ := e.tlsConfig() // the caller reports the error
	if !isTCP || config != nil && !e.hasOwnTLS() {
		return false
	}
	target := &url.URL{Scheme: "http", Host: address}
	if config != nil {
		target.Scheme = "https"
	}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: target})
	return proxy != nil || err != nil
}

func withTransport(t *http.Transport) client.Opt {
	return client.WithHTTPClient(&http.Client{Transport: t, CheckRedirect: client.CheckRedirect})
}

func newClient(host string, opts ...client.Opt) (*client.Client, error) {
	c, err := client.New(append(opts, client.WithUserAgent(skepclient.UserAgent), client.WithHTTPRequestHook(buildsecrets.AddHeader))...)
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
		config.ServerName = e.serverName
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
	config.ServerName = e.serverName
	return config, nil
}
