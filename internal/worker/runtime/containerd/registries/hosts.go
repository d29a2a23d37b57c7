package registries

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/sirupsen/logrus" //nolint:depguard // the certificate loader uses only this logger
	"golang.org/x/net/http/httpproxy"

	"github.com/skep-dev/skep/internal/core/model"
)

// Hub is the name of the registry that images without one come from.
const Hub = "docker.io"

const (
	// dialTimeout is the connection timeout, after which an endpoint counts as unreachable.
	dialTimeout = 10 * time.Second
	// answerTimeout is the timeout for response headers. A pull-through cache can take minutes.
	answerTimeout = 3 * time.Minute
)

// Settings configures registry access. The zero value connects directly and uses the host's certificates.
type Settings struct {
	// Insecure may speak plain HTTP or show any certificate: each is a host, host:port or network in CIDR
	// notation.
	Insecure []string
	// Mirrors are URLs that are asked for images of Docker Hub first, in this order.
	Mirrors []string
	// CertsDirs have a directory for each registry, with certificates or a hosts.toml. The first that
	// knows a registry counts.
	CertsDirs []string
	// Proxies override those of the environment, where set.
	Proxies Proxies
}

// Proxies configures the proxies for registries. Empty fields default to the environment.
type Proxies struct {
	// HTTP and HTTPS are URLs, for registries without and with TLS.
	HTTP, HTTPS string
	// No lists hosts, domains and networks that are reached directly, with commas between.
	No string
}

// InForce returns the proxies with the environment's in the place of empty ones.
func (p Proxies) InForce() Proxies {
	env := httpproxy.FromEnvironment()
	for _, f := range []struct {
		own *string
		env string
	}{{&p.HTTP, env.HTTPProxy}, {&p.HTTPS, env.HTTPSProxy}, {&p.No, env.NoProxy}} {
		if *f.own == "" {
			*f.own = f.env
		}
	}
	return p
}

// Environment returns the variables by which other programs use the proxies in force, in both spellings.
func (p Proxies) Environment() []string {
	p = p.InForce()
	var env []string
	for name, value := range map[string]string{"HTTP_PROXY": p.HTTP, "HTTPS_PROXY": p.HTTPS, "NO_PROXY": p.No} {
		if value != "" {
			env = append(env, name+"="+value, strings.ToLower(name)+"="+value)
		}
	}
	slices.Sort(env)
	return env
}

// choose returns the function by which a transport finds its proxy.
func (p Proxies) choose() func(*http.Request) (*url.URL, error) {
	p = p.InForce()
	find := (&httpproxy.Config{HTTPProxy: p.HTTP, HTTPSProxy: p.HTTPS, NoProxy: p.No}).ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return find(r.URL) }
}

// Client connects to registries.
type Client struct {
	settings func() Settings
	limits   *limits
}

// New returns a Client that calls settings at the start of each operation.
func New(settings func() Settings) *Client {
	return &Client{settings: settings, limits: newLimits()}
}

// Resolver returns containerd's client of the registry that named is in, for one transfer. auth may be nil.
func (c *Client) Resolver(ctx context.Context, named reference.Named, auth *registry.AuthConfig) remotes.Resolver {
	// The library looks up the hosts for each step; reusing the result keeps the tokens of earlier steps.
	find := sync.OnceValues(func() ([]ctddocker.RegistryHost, error) { return c.hosts(ctx, reference.Domain(named), auth) })
	return ctddocker.NewResolver(ctddocker.ResolverOptions{Hosts: func(string) ([]ctddocker.RegistryHost, error) { return find() }})
}

// Machines returns the endpoints that serve a registry's images, the registry itself last, for callers that send
// their own requests. The endpoints carry no credentials.
func (c *Client) Machines(ctx context.Context, host string) ([]ctddocker.RegistryHost, error) {
	return c.unlimited().hosts(ctx, host, nil)
}

// unlimited returns a Client that knows of no rate limit, for requests that bring their own credentials.
func (c *Client) unlimited() *Client { return New(c.settings) }

// hosts returns the endpoints that serve a registry's images, the registry itself last.
func (c *Client) hosts(ctx context.Context, host string, auth *registry.AuthConfig) ([]ctddocker.RegistryHost, error) {
	s := c.settings()
	creds := &credentials{auth: auth, host: host}
	found, err := c.reach(ctx, s, host, auth, ctddocker.WithAuthCreds(creds.of))
	if err != nil {
		return nil, err
	}
	own := &found[len(found)-1]
	creds.server = own.Host // a hosts.toml may say that the registry is elsewhere
	if auth != nil && auth.RegistryToken != "" {
		own.Header = own.Header.Clone()
		if own.Header == nil {
			own.Header = http.Header{}
		}
		own.Header.Set("Authorization", "Bearer "+auth.RegistryToken)
		own.Authorizer = nil
	}
	if host != Hub || len(found) > 1 { // mirrors in a hosts.toml take precedence
		return found, nil
	}
	var mirrors []ctddocker.RegistryHost
	for _, text := range s.Mirrors {
		u, err := url.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("registry mirror %s: %w", text, err)
		}
		machines, err := c.reach(ctx, s, u.Host, nil)
		if err != nil {
			return nil, err
		}
		m := machines[len(machines)-1]
		if u.Scheme == "http" {
			m.Scheme = "http"
		}
		m.Path = strings.TrimRight(u.Path, "/") + "/v2"
		m.Capabilities = ctddocker.HostCapabilityPull | ctddocker.HostCapabilityResolve
		mirrors = append(mirrors, m)
	}
	return append(mirrors, found...), nil
}

// reach returns the endpoints of a registry as configured in its certificate directory, at least one.
func (c *Client) reach(
	ctx context.Context, s Settings, host string, auth *registry.AuthConfig, opts ...ctddocker.AuthorizerOpt,
) ([]ctddocker.RegistryHost, error) {
	first := true
	o := config.HostOptions{
		HostDir: func(host string) (string, error) { return certsDir(s.CertsDirs, host) }, AuthorizerOpts: opts,
		UpdateClient: func(client *http.Client) error {
			t, ok := client.Transport.(*http.Transport)
			if !ok {
				return nil // a copy of one that was here already
			}
			t.Proxy, t.ResponseHeaderTimeout = s.Proxies.choose(), answerTimeout
			if first { // the others are copies, some with a time of their own
				t.DialContext = (&net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second}).DialContext
				first = false
			}
			client.Transport = c.limits.transport(listening(t), auth)
			return nil
		},
	}
	if s.insecure(ctx, host) {
		//nolint:gosec // the host itself, or a registry that its administrator trusts
		o.DefaultTLS, o.DefaultScheme = &tls.Config{InsecureSkipVerify: true}, "http"
	}
	ctx, broken := complaints(ctx)
	found, err := config.ConfigureHosts(ctx, o)(host)
	err = cmp.Or(err, broken())
	if err != nil {
		return nil, model.Wrap(model.Precondition, err, "certificates and hosts.toml of registry "+host)
	}
	if len(found) == 0 {
		return nil, model.Errorf(model.Precondition, "the hosts.toml of registry %s names no host", host)
	}
	return found, nil
}

// certsDir returns the directory that says how a registry is reached, ErrNotFound if there is none. One
// for all registries, _default, counts if none is for this one.
func certsDir(dirs []string, host string) (string, error) {
	common := ""
	for _, dir := range dirs {
		found, err := config.HostDirFromRoot(dir)(host)
		switch {
		case errdefs.IsNotFound(err):
		case err != nil:
			return "", err
		case filepath.Base(found) != "_default":
			return found, nil
		case common == "":
			common = found
		}
	}
	if common == "" {
		return "", errdefs.ErrNotFound
	}
	return common, nil
}

// credentials holds the credentials of one registry. They are not sent to mirrors or redirect targets.
type credentials struct {
	auth *registry.AuthConfig // nil for none
	// host is the registry's name, server the machine that it is on.
	host, server string
}

// of returns the user name and the secret for a machine, as containerd wants them.
func (c *credentials) of(machine string) (user, secret string, err error) {
	switch {
	case c.auth == nil, machine != c.host && machine != c.server:
		return "", "", nil
	case c.auth.IdentityToken != "":
		return "", c.auth.IdentityToken, nil
	}
	return c.auth.Username, c.auth.Password, nil
}

// complaints returns a context that captures the errors that containerd's certificate loader logs, and a function
// that returns them. The loader itself only skips the bad file.
func complaints(ctx context.Context) (context.Context, func() error) {
	var text bytes.Buffer
	logger := logrus.New()
	logger.SetOutput(&text)
	logger.SetLevel(logrus.ErrorLevel)
	logger.SetFormatter(&plainFormatter{})
	return log.WithLogger(ctx, logrus.NewEntry(logger)), func() error {
		if text.Len() == 0 {
			return nil
		}
		return errors.New(strings.TrimSpace(text.String()))
	}
}

// plainFormatter writes a message and its cause, as errors are written.
type plainFormatter struct{}

func (*plainFormatter) Format(e *logrus.Entry) ([]byte, error) {
	return fmt.Appendf(nil, "%s: %v\n", e.Message, e.Data[logrus.ErrorKey]), nil
}

// CheckProxy validates a proxy URL. The error omits the URL, which may contain a password.
func CheckProxy(text string) error {
	if text == "" {
		return nil
	}
	if !strings.Contains(text, "://") {
		text = "http://" + text // the conventional default
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || !slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme) {
		return errors.New("it must be a URL like http://proxy.example:3128")
	}
	return nil
}

// Masked returns the URL of a proxy with x for its user name and password.
func Masked(proxy string) string {
	u, err := url.Parse(proxy)
	if err != nil || u.User == nil {
		if strings.Contains(proxy, "@") {
			return "xxxxx"
		}
		return proxy
	}
	u.User = url.UserPassword("xxxxx", "xxxxx")
	return u.String()
}

// CheckMirror validates a mirror URL.
func CheckMirror(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return errors.New("it is not a URL")
	case !slices.Contains([]string{"http", "https"}, u.Scheme) || u.Host == "":
		return errors.New("it must begin with https:// or http://, like https://mirror.example")
	case u.User != nil:
		return errors.New("it must not have a user name or password: mirrors are accessed anonymously")
	case u.RawQuery != "" || u.Fragment != "":
		return errors.New("it must not have a query or a fragment")
	}
	return nil
}
