package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	bodyBytes = 1024
	// concurrency is the number of requests in flight while a rate is measured.
	concurrency = 64
	// settle is the time that a proxy gets to return memory to the system.
	settle = 30 * time.Second

	requestHead = "GET /products/42?view=full HTTP/1.1\r\nHost: " + host + "\r\nUser-Agent: bench\r\nAccept: */*\r\nAccept-Encoding: gzip\r\n"
	upgradeHead = "Connection: Upgrade\r\nUpgrade: websocket\r\n"
)

// backend responds with bodyBytes, admits every check, and echoes after an upgrade.
func backend() http.Handler {
	body := bytes.Repeat([]byte("x"), bodyBytes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == checkPath {
			w.Header().Set("Remote-User", "bench")
			return
		}
		if r.Header.Get("Upgrade") == "" {
			w.Header().Set("Content-Type", "text/plain")
			w.Write(body)
			return
		}
		if c, in, err := http.NewResponseController(w).Hijack(); err == nil {
			defer c.Close()
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\n"+upgradeHead+"\r\n")
			in.WriteTo(struct{ io.Writer }{c})
		}
	})
}

// tlsConfig fixes the key exchange, for which the proxies have different preferences. Sessions are not resumed.
func tlsConfig() *tls.Config {
	return &tls.Config{ServerName: host, InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}, MinVersion: tls.VersionTLS13}
}

// client is an HTTP/1.1 connection.
type client struct {
	net.Conn

	in *bufio.Reader
}

// connect opens a connection from one of 250 addresses, because Skep limits the connections of each.
func (p *proxy) connect(number int) (*client, error) {
	d := &net.Dialer{Timeout: 30 * time.Second, LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+number%250))}}
	c, err := tls.DialWithDialer(d, "tcp", fmt.Sprint("127.0.0.1:", p.port), tlsConfig())
	if err != nil {
		return nil, err
	}
	return &client{c, bufio.NewReader(c)}, c.SetDeadline(time.Now().Add(10 * time.Minute))
}

func (c *client) exchange(request string) (*http.Response, error) {
	if _, err := io.WriteString(c, request); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.in, nil)
}

func (c *client) request() error { return check(c.exchange(requestHead + "\r\n")) }

func check(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if n, err := io.Copy(io.Discard, response.Body); err != nil || n != bodyBytes || response.StatusCode != http.StatusOK {
		return errors.Join(fmt.Errorf("status %s with %d bytes", response.Status, n), err)
	}
	return nil
}

func (p *proxy) requestFrom(number int) error {
	c, err := p.connect(number)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.request()
}

// connectAll opens n connections and passes each to prepare. The caller must close the result, also after an error.
func (p *proxy) connectAll(n int, prepare func(*client) error) ([]*client, error) {
	clients := make([]*client, n)
	var group errgroup.Group
	group.SetLimit(concurrency)
	for i := range clients {
		group.Go(func() (err error) {
			clients[i], err = p.connect(i)
			if err != nil {
				return err
			}
			return prepare(clients[i])
		})
	}
	return clients, group.Wait()
}

func closeAll(clients []*client) {
	for _, c := range clients {
		if c != nil {
			c.Close()
		}
	}
}

// rate calls do from concurrent workers for one turn, and returns the number of calls per second of the proxy's CPU time.
func (b *bench) rate(ctx context.Context, p *proxy, do func(worker int) error) (float64, error) {
	turn, cancel := context.WithTimeout(ctx, b.turn)
	defer cancel()
	var calls atomic.Int64
	var group errgroup.Group
	before := cpuTime(p.working)
	for worker := range concurrency {
		group.Go(func() error {
			for ; turn.Err() == nil; calls.Add(1) {
				if err := do(worker); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := group.Wait()
	time.Sleep(200 * time.Millisecond) // for deferred work, such as writing the access log
	return float64(calls.Load()) / (cpuTime(p.working) - before).Seconds(), err
}

func (b *bench) http1Rate(ctx context.Context, p *proxy) (float64, error) {
	clients, err := p.connectAll(concurrency, (*client).request)
	defer closeAll(clients)
	if err != nil {
		return 0, err
	}
	return b.rate(ctx, p, func(worker int) error { return clients[worker].request() })
}

func (b *bench) http2Rate(ctx context.Context, p *proxy) (float64, error) {
	transports := make([]*http.Transport, 8)
	request := func(worker int) error {
		r, _ := http.NewRequest(http.MethodGet, fmt.Sprint("https://127.0.0.1:", p.port, "/products/42?view=full"), nil)
		r.Host, r.Header = host, http.Header{"User-Agent": {"bench"}, "Accept": {"*/*"}, "Accept-Encoding": {"gzip"}}
		return check(transports[worker%len(transports)].RoundTrip(r))
	}
	for i := range transports {
		transports[i] = &http.Transport{TLSClientConfig: tlsConfig(), Protocols: new(http.Protocols)}
		transports[i].Protocols.SetHTTP2(true)
		defer transports[i].CloseIdleConnections()
		if err := request(i); err != nil {
			return 0, err
		}
	}
	return b.rate(ctx, p, request)
}

func (b *bench) handshakeRate(ctx context.Context, p *proxy) (float64, error) {
	return b.rate(ctx, p, p.requestFrom)
}

// latency returns the 99th percentile in milliseconds of 1,000 requests per second, spread over 50 connections.
func (b *bench) latency(_ context.Context, p *proxy) (float64, error) {
	clients, err := p.connectAll(50, (*client).request)
	defer closeAll(clients)
	if err != nil {
		return 0, err
	}
	samples := make([][]float64, len(clients))
	var group errgroup.Group
	start := time.Now()
	for i, c := range clients {
		group.Go(func() error {
			for at := time.Duration(i) * time.Millisecond; at < b.turn; at += time.Duration(len(clients)) * time.Millisecond {
				time.Sleep(at - time.Since(start))
				sent := time.Now()
				if err := c.request(); err != nil {
					return err
				}
				samples[i] = append(samples[i], time.Since(sent).Seconds()*1000)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	return quantile(slices.Concat(samples...), 0.99), nil
}

// echo sends a short message through a websocket and waits for it to return.
func (c *client) echo() error {
	message := make([]byte, 100)
	if _, err := c.Write(message); err != nil {
		return err
	}
	_, err := io.ReadFull(c.in, message)
	return err
}

func (c *client) upgrade() error {
	response, err := c.exchange(requestHead + upgradeHead + "\r\n")
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("upgrade: status %s", response.Status)
	}
	return c.echo()
}

func (b *bench) measureMemory(ctx context.Context, proxies []*proxy) ([]figure, error) {
	idle, loaded := figure{name: "memory idle, MB"}, figure{name: fmt.Sprintf("memory with %d websockets, MB", b.websockets)}
	fmt.Fprintln(os.Stderr, "== memory")
	if err := backoff.Sleep(ctx, settle); err != nil {
		return nil, err
	}
	for _, p := range proxies {
		idle.samples = append(idle.samples, []float64{megabytes(p.resident)})
	}
	for _, p := range proxies {
		clients, err := p.connectAll(b.websockets, (*client).upgrade)
		if err == nil {
			err = backoff.Sleep(ctx, settle)
		}
		loaded.samples = append(loaded.samples, []float64{megabytes(p.resident)})
		for i := 0; i < len(clients) && err == nil; i++ {
			err = clients[i].echo() // they were all still open
		}
		if closeAll(clients); err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return []figure{idle, loaded}, nil
}
