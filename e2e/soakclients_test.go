package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// soakTimeout is when a request counts as lost.
const soakTimeout = 10 * time.Second

// soakClients ask a published port of a swarm's nodes from a machine beside them, each request
// once, and count what was lost during which fault.
type soakClients struct {
	http *http.Client
	urls []string
	stop chan struct{}
	done sync.WaitGroup

	mu    sync.Mutex
	fault string
	gone  bool // requests may be lost by force
	count map[string]soakCount
	lines []string
}

type soakCount struct{ asked, lost int }

func newSoakClients(netns string, nodes []devNode, port int) *soakClients {
	c := &soakClients{stop: make(chan struct{}), fault: "nothing", count: map[string]soakCount{}}
	for _, n := range nodes {
		c.urls = append(c.urls, "http://"+net.JoinHostPort(n.Addr, strconv.Itoa(port))+"/")
	}
	dial := func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		err = inside(netns, func() error {
			var d net.Dialer
			conn, err = d.DialContext(ctx, network, addr)
			return err
		})
		return conn, err
	}
	c.http = &http.Client{Timeout: soakTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	return c
}

// start begins to ask, 25 times a second and client.
func (c *soakClients) start(clients int) {
	for i := range clients {
		c.done.Go(func() {
			tick := time.NewTicker(40 * time.Millisecond)
			defer tick.Stop()
			for n := i; ; n++ {
				select {
				case <-c.stop:
					return
				case <-tick.C:
					c.ask(c.urls[n%len(c.urls)])
				}
			}
		})
	}
}

func (c *soakClients) end() {
	close(c.stop)
	c.done.Wait()
}

// during says what happens from here on.
func (c *soakClients) during(fault string, force bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fault, c.gone = fault, force
}

func (c *soakClients) of(fault string) soakCount {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count[fault]
}

// failures are the first requests that were lost though nothing was taken away by force.
func (c *soakClients) failures() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lines
}

func (c *soakClients) ask(url string) {
	c.mu.Lock()
	fault, gone := c.fault, c.gone
	c.mu.Unlock()
	begin := time.Now()
	err := c.get(url)
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.count[fault]
	n.asked++
	if err != nil {
		n.lost++
		if !gone && len(c.lines) < 100 {
			c.lines = append(c.lines, fmt.Sprintf("%s %s: %v", begin.UTC().Format(clientTime), fault, err))
		}
	}
	c.count[fault] = n
}

func (c *soakClients) get(url string) error {
	req, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("the answer is %s", res.Status)
	}
	return nil
}
