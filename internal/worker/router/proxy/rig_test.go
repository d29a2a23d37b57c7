package proxy

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const visitor = "203.0.113.9"

// rig is a Proxy on an in-memory network, in a synctest bubble.
type rig struct {
	*Proxy

	t        *testing.T
	settings Settings
	ports    map[int]*port

	mu       sync.Mutex
	backends map[string]*port // by address; nil for one that drops packets
	dials    map[string]int
	closers  []func()
}

// run runs a test with a proxy that has the ports 80 and 443 and no routes.
func run(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Helper()
	runLimited(t, DefaultLimits(1<<20), test)
}

func runLimited(t *testing.T, limits Limits, test func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{
			t: t, settings: Settings{HTTPPort: 80, HTTPSPort: 443, Networks: []string{"net"}}, ports: map[int]*port{},
			backends: map[string]*port{}, dials: map[string]int{},
		}
		r.Proxy = New(Options{Limits: limits, Dial: r.dialTask, Log: slog.New(slog.NewTextHandler(failOnWrite{t}, nil))})
		r.configure(func(*Settings) {})
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		group.Go(func() { _ = r.Run(ctx) })
		for _, number := range []int{80, 443} {
			p := newPort(number)
			r.ports[number] = p
			group.Go(func() { r.Accept(p) })
		}
		defer func() {
			cancel()
			for _, p := range r.ports {
				_ = p.Close()
			}
			group.Wait()
			for _, f := range r.closers {
				f()
			}
			time.Sleep(time.Hour) // lets lingering handlers end
		}()
		test(t, r)
	})
}

// failOnWrite fails the test if the proxy logs a panic.
type failOnWrite struct{ t *testing.T }

func (f failOnWrite) Write(p []byte) (int, error) {
	f.t.Errorf("logged: %s", p)
	return len(p), nil
}

func (r *rig) configure(change func(*Settings)) {
	change(&r.settings)
	r.Update(Update{Settings: new(r.settings)})
}

func (r *rig) onClose(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closers = append(r.closers, f)
}

func (r *rig) dialTask(ctx context.Context, _, address string) (net.Conn, error) {
	r.mu.Lock()
	l, known := r.backends[address]
	r.dials[address]++
	r.mu.Unlock()
	switch {
	case !known:
		return nil, errors.New("connection refused")
	case l == nil:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return l.dial("10.0.0.254"), nil
}

func (r *rig) dialed(t Task) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dials[address(t)]
}

func address(t Task) string { return netip.AddrPortFrom(t.Addr, t.Port).String() }

// taskAt returns a task on which nothing listens.
func taskAt(id string, host byte) Task {
	return Task{ID: id, Name: id, Network: "net", Addr: netip.AddrFrom4([4]byte{10, 0, 0, host}), Port: 8080}
}

// task starts a task that serves HTTP/1.1 and h2c.
func (r *rig) task(id string, host byte, h http.HandlerFunc) Task {
	t := taskAt(id, host)
	r.serveTask(t, h, nil)
	return t
}

func (r *rig) serveTask(t Task, h http.HandlerFunc, secure *tls.Config) {
	l := newPort(int(t.Port))
	s := &http.Server{Protocols: new(http.Protocols), TLSConfig: secure, Handler: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Task", t.ID)
		h(w, q)
	})}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	if secure != nil {
		go s.ServeTLS(l, "", "")
	} else {
		go s.Serve(l)
	}
	r.onClose(func() { _ = s.Close() })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backends[address(t)] = l
}

// seen is what the echo handler received.
type seen struct {
	Host, URI, Proto string
	Header           http.Header
	Body             int64
}

func echo(w http.ResponseWriter, r *http.Request) {
	n, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	_ = json.NewEncoder(w).Encode(seen{Host: r.Host, URI: r.RequestURI, Proto: r.Proto, Header: r.Header, Body: n})
}

// route sets a service, with a certificate for each of its hosts. Routes are written as HOST[/PATH].
func (r *rig) route(id string, s Service, routes ...string) {
	s.Name, s.Protocol = id, cmp.Or(s.Protocol, HTTP)
	hosts := slices.Clone(s.Redirects)
	for _, text := range routes {
		host, _, _ := strings.Cut(text, "/")
		s.Routes, hosts = append(s.Routes, Route{Host: host, Path: text[len(host):]}), append(hosts, host)
	}
	u := Update{Services: map[string]*Service{id: &s}, Certificates: map[string]*Certificate{}}
	for _, host := range hosts {
		u.Certificates[host] = certificateFor(r.t, host)
	}
	r.Update(u)
}

func certificateFor(t *testing.T, hosts ...string) *Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{DNSNames: hosts, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return &Certificate{
		Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect opens a connection to one of the proxy's ports.
func (r *rig) connect(from string, number int) net.Conn {
	c := r.ports[number].dial(from)
	r.onClose(func() { _ = c.Close() })
	return c
}

func (r *rig) connectTLS(from, name string, alpn ...string) *tls.Conn {
	return tls.Client(r.connect(from, 443), &tls.Config{ServerName: name, NextProtos: alpn, InsecureSkipVerify: true})
}

// client returns a client at an address that uses the given major version of HTTP and follows no redirects.
func (r *rig) client(from string, version int) *http.Client {
	transport := &http.Transport{
		Protocols: new(http.Protocols), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableCompression: true,
		DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
			if strings.HasSuffix(address, ":80") {
				return r.connect(from, 80), nil
			}
			return r.connect(from, 443), nil
		},
	}
	transport.Protocols.SetHTTP1(version == 1)
	transport.Protocols.SetHTTP2(version == 2)
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// eachVersion runs a test with a client for HTTP/1.1, and with one for HTTP/2.
func eachVersion(t *testing.T, test func(t *testing.T, r *rig, c *http.Client)) {
	t.Helper()
	for version, name := range map[int]string{1: "HTTP1", 2: "HTTP2"} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) { test(t, r, r.client(visitor, version)) })
		})
	}
}

// result is a response with its body. Status is zero if there was none.
type result struct {
	Status          int
	Header, Trailer http.Header
	Body            string
	Err             error
}

func (r result) seen() (s seen) {
	_ = json.Unmarshal([]byte(r.Body), &s)
	return s
}

func read(response *http.Response, err error) result {
	if err != nil {
		return result{Err: err}
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return result{Status: response.StatusCode, Header: response.Header, Trailer: response.Trailer, Body: string(body), Err: err}
}

// do sends a request. headers are names and values in turn.
func do(c *http.Client, method, url string, body io.Reader, headers ...string) result {
	q, err := http.NewRequest(method, url, body)
	if err != nil {
		return result{Err: err}
	}
	for pair := range slices.Chunk(headers, 2) {
		q.Header[pair[0]] = append(q.Header[pair[0]], pair[1])
	}
	return read(c.Do(q))
}

func get(c *http.Client, url string, headers ...string) result {
	return do(c, http.MethodGet, url, nil, headers...)
}

// raw writes a request verbatim and reads the response.
func raw(c net.Conn, request string) result {
	go io.WriteString(c, request)
	return read(http.ReadResponse(bufio.NewReader(c), nil))
}

// async runs a request in the background, and returns once it is blocked or done.
func async(f func() result) <-chan result {
	done := make(chan result, 1)
	go func() { done <- f() }()
	synctest.Wait()
	return done
}

func wantStatus(t *testing.T, what string, got result, want int) {
	t.Helper()
	if got.Status != want || got.Err != nil {
		t.Errorf("%s: status %d, body %.100q, error %v; want %d", what, got.Status, got.Body, got.Err, want)
	}
}

func wantElapsed(t *testing.T, what string, start time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(start); got < want || got > want+2*time.Second {
		t.Errorf("%s took %s, want %s", what, got, want)
	}
}

func ranges(texts ...string) (out []netip.Prefix) {
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// wantHeaders compares headers with names and values in turn. Several values are joined by commas.
func wantHeaders(t *testing.T, what string, h http.Header, want ...string) {
	t.Helper()
	for pair := range slices.Chunk(want, 2) {
		if got := strings.Join(h.Values(pair[0]), ", "); got != pair[1] {
			t.Errorf("%s: %s is %q, want %q", what, pair[0], got, pair[1])
		}
	}
}
