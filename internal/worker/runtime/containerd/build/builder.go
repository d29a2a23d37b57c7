package build

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/moby/moby/api/types/build"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/buildcontext"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// idleTime is how long the program waits for the next request. Builds come in series.
const idleTime = 5 * time.Minute

// Config is what a Builder needs.
type Config struct {
	// Program returns the path of skep-buildkit, or an error that says how to install it.
	Program func() (string, error)
	// Dir holds the cache, State sockets and other transient state. A socket's path has at most 108 bytes.
	Dir, State string
	// Containerd is the socket of containerd, where images are in Namespace, unpacked by Snapshotter.
	Containerd, Namespace, Snapshotter string
	// Runtime returns the OCI runtime.
	Runtime func(ctx context.Context) (supervise.Runtime, error)
	// CgroupParent is the cgroup below which build steps run.
	CgroupParent string
	// AppArmor makes sure that the profile of build steps is loaded and returns its name; empty for none.
	AppArmor func() (string, error)
	// HostGateway returns the address that host-gateway resolves to; zero selects the default.
	HostGateway func() netip.Addr
	// Proxies returns the environment variables with the proxies for sources that are URLs or Git repositories.
	Proxies func() []string
	// Network connects build steps; nil leaves them without a network.
	Network runtime.Network
	// Name gives an image that was built a name.
	Name func(ctx context.Context, name string, target ocispec.Descriptor) error
	// Registry returns the endpoints that serve a registry's images.
	Registry func(ctx context.Context, host string) ([]ctddocker.RegistryHost, error)
	Log      *slog.Logger
}

// Builder builds images.
type Builder struct {
	cfg Config

	mu      sync.Mutex // also held while the program is started, which takes milliseconds
	process *process   // nil if never started or stopped when idle
	users   int        // requests in progress
	idle    *time.Timer
	cache   []build.CacheRecord // as the last program left it; nil if that is not known
	closed  bool
}

// New returns a Builder. Nothing runs until a request comes.
func New(cfg Config) *Builder { return &Builder{cfg: cfg} }

// use returns the running process, starting it if necessary. The idle timeout does not stop it before done is
// called.
func (b *Builder) use(ctx context.Context) (_ *process, done func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, nil, model.Errorf(model.Unavailable, "the daemon is shutting down")
	}
	oci, err := b.cfg.Runtime(ctx)
	if err != nil {
		return nil, nil, err
	}
	// The program gets these at its start.
	if p := b.process; p != nil && b.users == 0 && (p.runtime.Path != oci.Path || !slices.Equal(p.proxies, b.cfg.Proxies())) {
		p.end()
		<-p.ended
	}
	if b.process == nil || b.process.hasEnded() {
		b.process, err = start(ctx, &b.cfg, oci)
		if err != nil {
			return nil, nil, err
		}
		b.cache = nil
	}
	b.users++
	if b.idle != nil {
		b.idle.Stop()
	}
	return b.process, b.leave, nil
}

func (b *Builder) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users--
	if b.users == 0 && !b.closed {
		b.idle = time.AfterFunc(idleTime, b.rest)
	}
}

// rest stops the process if it is idle. Its cache listing is kept, so that `docker system df` need not restart it.
func (b *Builder) rest() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) //nolint:forbidigo // a timer has none
	defer cancel()
	b.mu.Lock()
	p := b.process
	if b.users > 0 || b.closed || p == nil {
		b.mu.Unlock()
		return
	}
	b.mu.Unlock()
	cache, err := p.cache(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users > 0 || b.process != p {
		return
	}
	if err == nil {
		b.cache = cache
	}
	b.process = nil
	p.end()
}

// Close ends the program and all builds.
func (b *Builder) Close() {
	b.mu.Lock()
	p := b.process
	b.closed, b.process = true, nil
	if b.idle != nil {
		b.idle.Stop()
	}
	b.mu.Unlock()
	if p != nil {
		p.end()
		<-p.ended
	}
}

// Serve proxies a request to skep-buildkit. It returns an error only before the response has started.
func (b *Builder) Serve(w http.ResponseWriter, r *http.Request, path string) error {
	if key := r.URL.Query().Get(buildcontext.KeyParam); key != "" && path == "/build" {
		return b.serveReduced(w, r, key)
	}
	if path == "/build/prune" {
		_ = os.RemoveAll(b.Files().Dir) // what a running build adds stays
	}
	return b.proxy(w, r, path)
}

func (b *Builder) proxy(w http.ResponseWriter, r *http.Request, path string) error {
	p, done, err := b.use(r.Context())
	if err != nil {
		return err
	}
	defer done()
	var failed error
	proxy := httputil.ReverseProxy{
		Rewrite: func(to *httputil.ProxyRequest) {
			to.Out.URL = &url.URL{Scheme: "http", Host: "skep-buildkit", Path: path, RawQuery: to.In.URL.RawQuery}
		},
		Transport:     p.transport,
		FlushInterval: -1, // users follow the progress live
		ErrorHandler:  func(_ http.ResponseWriter, _ *http.Request, err error) { failed = p.explain(r.Context(), err) },
		ErrorLog:      slog.NewLogLogger(b.cfg.Log.Handler(), slog.LevelDebug),
	}
	if r.Header.Get("Upgrade") != "" {
		proxy.ModifyResponse = func(resp *http.Response) error {
			if resp.StatusCode != http.StatusSwitchingProtocols {
				return errors.New(resp.Status)
			}
			return nil
		}
	}
	if cutShort(&proxy, w, r) && r.Context().Err() == nil && path == "/build" {
		// The last line of the streamed response carries the result; without one, the client would assume success.
		text := p.explain(r.Context(), io.ErrUnexpectedEOF).Error()
		_ = json.NewEncoder(w).Encode(map[string]any{"error": text, "errorDetail": map[string]string{"message": text}})
	}
	return failed
}

// cutShort proxies a request and reports whether the response was truncated.
func cutShort(proxy *httputil.ReverseProxy, w http.ResponseWriter, r *http.Request) (cut bool) {
	defer func() {
		switch why := recover(); why {
		case nil:
		case http.ErrAbortHandler: // how the proxy signals truncation
			cut = true
		default:
			panic(why)
		}
	}()
	proxy.ServeHTTP(w, r)
	return false
}

// Cache returns the build cache records.
func (b *Builder) Cache(ctx context.Context) ([]build.CacheRecord, error) {
	b.mu.Lock()
	known, running := b.cache, b.process != nil && !b.process.hasEnded()
	b.mu.Unlock()
	if !running && known != nil {
		return known, nil
	}
	if _, err := os.Stat(filepath.Join(b.cfg.Dir, "cache.db")); err != nil && !running {
		return nil, nil // nothing was ever built here
	}
	if _, err := b.cfg.Program(); err != nil && !running {
		return nil, nil // the cache cannot be used either
	}
	p, done, err := b.use(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	return p.cache(ctx)
}

// Prune removes all of the cache that no running build uses.
func (b *Builder) Prune(ctx context.Context) error {
	_ = os.RemoveAll(b.Files().Dir) // what a running build adds stays
	p, done, err := b.use(ctx)
	if err != nil {
		return err
	}
	defer done()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://skep-buildkit/build/prune?all=1", http.NoBody)
	if err != nil {
		return fmt.Errorf("prune the build cache: %w", err)
	}
	resp, err := p.transport.RoundTrip(r)
	if err != nil {
		return p.explain(ctx, err)
	}
	defer func() { _ = resp.Body.Close() }() // only read from
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("prune the build cache: %s", resp.Status)
	}
	return nil
}

// cache requests the build cache records from the process.
func (p *process) cache(ctx context.Context) ([]build.CacheRecord, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://skep-buildkit/build/cache", http.NoBody)
	if err != nil {
		return nil, fmt.Errorf("query the build cache: %w", err)
	}
	resp, err := p.transport.RoundTrip(r)
	if err != nil {
		return nil, p.explain(ctx, err)
	}
	defer func() { _ = resp.Body.Close() }() // only read from
	records := []build.CacheRecord{}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("query the build cache: %s", resp.Status)
	}
	if err := json.NewDecoder(resp.Body).Decode(&records); err != nil {
		return nil, fmt.Errorf("query the build cache: %w", err)
	}
	return records, nil
}
