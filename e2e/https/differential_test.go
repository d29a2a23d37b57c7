package https

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/sim/seed"
)

func prefixed(prefix string, names ...string) (aspects []string) {
	for _, name := range names {
		aspects = append(aspects, prefix+name)
	}
	return aspects
}

func added(_ request, port, _ string) bool { return port == "" }

func lineHas(texts ...string) func(request, string, string) bool {
	return func(r request, _, _ string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(r.line, text) })
	}
}

var hopByHop = []string{"Connection", "Keep-Alive", "Te", "Transfer-Encoding", "Proxy-Authorization", "Proxy-Connection"}

// deliberate are the differences that docs/understand/router.md lists.
var deliberate = []difference{
	{listed: "forwarding headers", aspects: prefixed("request ",
		"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Proto", "X-Real-Ip", "Proxy")},
	{listed: "`X-Request-Id` is set", aspects: []string{"request X-Request-Id", "response X-Request-Id"}},
	{listed: "hop-by-hop headers", aspects: slices.Concat(prefixed("request ", hopByHop...), prefixed("response ", hopByHop...))},
	{listed: "`Date`", aspects: []string{"response Date"}, applies: added},
	{
		listed: "`Content-Length: 0`", aspects: []string{"request Content-Length", "response Content-Length"},
		applies: func(_ request, port, router string) bool { return port+router == "[0]" },
	},
	{
		listed: "Status 304", aspects: []string{"response Content-Type"},
		applies: func(r request, _, _ string) bool { return strings.HasPrefix(r.response, "HTTP/1.1 304") },
	},
	{
		listed: "`Pragma: no-cache`", aspects: []string{"request Cache-Control", "response Cache-Control"},
		applies: func(r request, port, _ string) bool {
			return port == "" && strings.Contains(r.head("")+r.response, "Pragma: no-cache")
		},
	},
	{listed: "a `.` or `..` segment", aspects: []string{"status"}, applies: func(r request, _, router string) bool {
		target, _, _ := strings.Cut(strings.Fields(r.head(""))[1], "?")
		segments := strings.FieldsFunc(strings.NewReplacer("%2e", ".", "%2F", "/", `\`, "/").Replace(target), func(r rune) bool { return r == '/' || r == ';' })
		return router == "400" && (slices.Contains(segments, ".") || slices.Contains(segments, "..") || strings.Contains(target, "%00"))
	}},
	{listed: "malformed request", aspects: []string{"status"}, applies: lineHas("%zz", "OPTIONS *"), asNginx: true},
	{listed: "`#`", aspects: []string{"request line"}, applies: lineHas("#")},
	{listed: "begins with `//`", aspects: []string{"request line"}, applies: func(r request, _, router string) bool {
		return strings.Contains(r.line, " //") && strings.Count(router, "%2F") == strings.Count(r.line, "%2F")
	}},
	{listed: "HTTP/1.0", aspects: []string{"request line"}, applies: lineHas("HTTP/1.0"), asNginx: true},
	{listed: "closes its sending side", aspects: []string{"status"}, applies: func(r request, _, _ string) bool { return r.halfClose }, asNginx: true},
	{
		listed: "sends no valid response", aspects: []string{"status"}, asNginx: true,
		applies: func(r request, _, _ string) bool {
			return r.response != "" && !strings.HasPrefix(r.response, "HTTP/1.1 ")
		},
	},
}

// TestRouterDifferential sends the same requests to the same tasks through a published port and through the router.
func TestRouterDifferential(t *testing.T) {
	t.Parallel()
	nginx, _ := filepath.Abs("../../bin/nginx/bin/nginx")
	if _, err := os.Stat(nginx); err != nil {
		t.Skip("needs nginx: make deps-e2e")
	}
	manual, err := os.ReadFile("../../docs/understand/router.md")
	if err != nil {
		t.Fatal(err)
	}
	s := harness.NewSwarm(t, 1, 2)
	s.LoadImages(t)
	c := &comparison{Swarm: s, lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1"), manual: string(manual)}
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "web")
	create := func(name, command, flags string) {
		s.CreateService(t, "m1", name, strings.Fields("--detach --network web "+flags), command)
	}
	create("scripted", "scripted", "--constraint node.hostname==w1 -p 8080:80 -p 8081:81 --label skep.https=wide.test=80,narrow.test=81")
	create("rpc", "site", "--constraint node.hostname==w1 -p 8082:80 --label skep.https=rpc.test --label skep.https.backend=h2c")
	create("pair", "site", "--constraint node.role==worker --mode global --label skep.https=pair.test")
	s.WantRunning(t, "m1", "rpc", 1, time.Minute)
	s.WantRunning(t, "m1", "pair", 2, time.Minute)
	c.startNginx(t, nginx)
	harness.Eventually(t, time.Minute, "all ways lead to the task", func() error {
		got := c.observe(throughPort, wide, request{})["status"] + c.observe(throughRouter, wide, request{})["status"] +
			c.observe(throughNginx, wide, request{})["status"]
		return harness.Contains(got, "200200200")
	})
	// The task leaves this upload unread for longer than any timeout, while the other cases run.
	var busy sync.WaitGroup
	defer busy.Wait()
	for _, w := range []way{throughPort, throughRouter} {
		busy.Go(func() {
			if got := c.observe(w, wide, upload(32<<20, "Script-Wait: 66s")); !strings.HasPrefix(got["request body"], fmt.Sprint("[", 32<<20)) {
				t.Errorf("an upload to a busy task, in way %d: status %s, body %s", w, got["status"], got["request body"])
			}
		})
	}
	t.Run("cases", c.cases)
	t.Run("random", c.random)
	t.Run("options", c.options)
	t.Run("early responses", c.earlyResponses)
	t.Run("gRPC", c.grpc)
	t.Run("burst", func(t *testing.T) { c.burst(t, narrow, 40) })
	t.Run("packet loss", c.packetLoss)
	t.Run("unreachable node", c.unreachableNode)
}

func upload(size int, headers ...string) request {
	return request{line: "POST /up HTTP/1.1", headers: append(headers, fmt.Sprint("Content-Length: ", size)), body: strings.Repeat("x", size)}
}

func (c *comparison) cases(t *testing.T) {
	const pause, chunked = 700 * time.Millisecond, "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n"
	slowWriter, thenClose := upload(1<<20), []string{"Script-Then: close"}
	slowWriter.drip = 2 * pause
	for name, r := range map[string]request{
		"slow client writes": slowWriter,
		"slow task reads":    upload(16<<20, "Script-Wait: 1500ms"),
		"expect":             upload(1000, "Expect: 100-continue"),
		"slow client reads":  {headers: []string{"Script-Append: 16777216"}, response: "HTTP/1.1 200 OK\nContent-Length: 16777216\n\n", wait: 2 * pause},
		"slow task writes":   {headers: []string{"Script-Append: 9000", "Script-Drip: 700ms"}, response: "HTTP/1.1 200 OK\nContent-Length: 9000\n\n"},
		"ended by closing":   {headers: thenClose, response: "HTTP/1.1 200 OK\nConnection: close\n\nbody"},
		"cut off":            {headers: thenClose, response: "HTTP/1.1 200 OK\nContent-Length: 9\n\nbody"},
		"chunks cut off":     {headers: thenClose, response: chunked + "\n4\nbody\n"},
		"trailers":           {response: chunked + "Trailer: Checksum\n\n4\nbody\n0\nChecksum: 1\n\n"},
		"no valid response":  {headers: thenClose, response: "HTTP/1.0 200 OK\nContent-Length: 1\nContent-Length: 2\n\nab"},
		"half-closed":        {headers: []string{"Script-Wait: 300ms"}, halfClose: true},
		"HTTP/1.0":           {line: "GET /old HTTP/1.0"},
		"asterisk":           {line: "OPTIONS * HTTP/1.1"},
		"half-closed websocket": {
			headers:  []string{"Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Key: a2V5", "Sec-WebSocket-Version: 13", "Script-Then: echo"},
			response: "HTTP/1.1 101 Switching Protocols\nConnection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Accept: b2s=\n\nhello",
		},
		"refused websocket": {headers: []string{"Connection: Upgrade", "Upgrade: websocket"}, response: "HTTP/1.1 200 OK\nContent-Length: 2\n\nno"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "half-closed websocket" {
				c.compare(t, wide, r, "101")
			} else {
				c.compare(t, wide, r, "200")
			}
		})
	}
	for path := range strings.FieldsSeq(`/a%2Fb/c^d /group%2Fproject/a|b /{x}/%2B%3B /a//b/ //a%2Fb/c|d /a;x=1/b /é /%C3%A9 /a\b /a"b<c> /a?
		/a?x=%zz|{} /a#b /a/../b /a/%2e/b /a%00 /%zz /.well-known/acme-challenge/token`) {
		c.compare(t, wide, request{line: "GET " + path + " HTTP/1.1"}, "200")
	}
}

// random sends requests and responses that are made of unusual but valid parts. SKEP_SEED selects them.
func (c *comparison) random(t *testing.T) {
	random := rand.New(rand.NewPCG(seed.For(t), 0))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	some := func(from ...string) (list []string) {
		for _, i := range random.Perm(len(from))[:random.IntN(4)] {
			list = append(list, from[i])
		}
		return list
	}
	for n := 0; n < 400 && !t.Failed(); n++ {
		method := pick("GET", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND")
		target := "/" + strings.Join(some("a", "A", "%2F", "%2f", "%25", "|", "^", "{}", "é", "~", "+", "%20", ";v=1", ":", "@", "*", "[0]", "", "...", ".x", ".."),
			pick("/", "")) + pick("", "", "?", "?a=1&a=2", "?a=b;c", "?%", "?x=/../|", "?é")
		r := request{line: method + " " + target + " HTTP/1.1", headers: some(
			"Accept-Encoding: gzip, br", "Cookie: a=1", "Cookie: b=2; c=3", "Authorization: Bearer x", "Range: bytes=0-1", "If-None-Match: \"x\"",
			"Pragma: no-cache", "Cache-Control: max-age=0", "User-Agent: test/1", "X_Under_Score: 1", "x-lower: é", "X-Empty:", "X-Long: "+strings.Repeat("y", 4000),
			"Connection: keep-alive", "TE: trailers", "X-Forwarded-For: 192.0.2.1", "Proxy: evil", "Idempotency-Key: 1", "Content-Type: text/x; a=b", "Origin: null",
		)}
		if body := strings.Repeat("b", random.IntN(3)*random.IntN(40_000)); method != "HEAD" && random.IntN(2) == 0 {
			r.body, r.headers = body, append(r.headers, fmt.Sprint("Content-Length: ", len(body)))
			if body != "" && random.IntN(2) == 0 {
				r.body, r.headers[len(r.headers)-1] = fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body), "Transfer-Encoding: chunked"
			}
		}
		status := pick("200", "200", "201", "204", "206", "301", "304", "401", "404", "418", "500", "599")
		head := append([]string{"HTTP/1.1 " + status + " Status"}, some(
			"Set-Cookie: a=1; Path=/", "Set-Cookie: b=2", "Content-Type: text/html", "Content-Encoding: gzip", "Location: http://other.test/a|b", "ETag: \"x\"",
			"Pragma: no-cache", "Cache-Control: no-store", "WWW-Authenticate: Basic", "Vary: a", "Vary: b", "Server: task", "X-Empty:", "Keep-Alive: timeout=5",
			"Date: Tue, 01 Jan 2030 00:00:00 GMT",
		)...)
		body := pick("", "<html>", strings.Repeat("r", 3000))
		switch {
		case status == "204" || status == "304":
			body = ""
		case method == "HEAD":
			head, body = append(head, fmt.Sprint("Content-Length: ", len(body))), ""
		case body == "" || random.IntN(2) == 0:
			head = append(head, fmt.Sprint("Content-Length: ", len(body)))
		default:
			head, body = append(head, "Transfer-Encoding: chunked"), fmt.Sprintf("%x\n%s\n0\n\n", len(body), body)
		}
		r.response = strings.Join(head, "\n") + "\n\n" + body
		c.compare(t, wide, r, status)
	}
}

// earlyResponses uploads to a task that refuses and closes the connection. Even at a published port, the reset can win.
func (c *comparison) earlyResponses(t *testing.T) {
	r := upload(8<<20, "Script-Early: 1", "Script-Then: close")
	r.response = "HTTP/1.1 413 Too Large\nConnection: close\nContent-Length: 2\n\nno"
	for range 30 {
		if got := c.observe(throughRouter, wide, r); got["status"] != "413" {
			t.Fatalf("status %s at the router, and %s at the published port", got["status"], c.observe(throughPort, wide, r)["status"])
		}
	}
}

func (c *comparison) client(http2 bool) *http.Client {
	transport := harness.RouterTransport(c.lan.NetNS, c.roots, func() string { return c.Nodes[0].Addr })
	transport.Protocols = new(http.Protocols)
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetHTTP2(http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	return &http.Client{Transport: transport, Timeout: time.Minute}
}

// grpc streams a call over HTTP/2, and compares the messages and the trailers.
func (c *comparison) grpc(t *testing.T) {
	client, messages := c.client(true), bytes.Repeat([]byte("\x00\x00\x00\x00\x04ping"), 100_000)
	defer client.CloseIdleConnections()
	for _, url := range []string{"http://rpc.test:8082/pkg.Service/Call", "https://rpc.test/pkg.Service/Call"} {
		response, err := client.Post(url, "application/grpc", io.MultiReader(bytes.NewReader(messages)))
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(response.Body)
		if response.Body.Close(); err != nil || !bytes.Equal(got, messages) || response.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("%s: %d bytes, trailers %v, %v", url, len(got), response.Trailer, err)
		}
	}
}

// burst sends requests at once. The router must serve all, whatever the published port does.
func (c *comparison) burst(t *testing.T, b backend, n int) {
	t.Helper()
	r := upload(100, "Script-Wait: 10ms", "Script-Then: close")
	r.response = "HTTP/1.1 200 OK\nConnection: close\nContent-Length: 0\n\n"
	for _, w := range []way{throughPort, throughRouter} {
		start, statuses := time.Now(), make([]string, n)
		var group sync.WaitGroup
		for i := range statuses {
			group.Go(func() { statuses[i] = c.observe(w, b, r)["status"] })
		}
		group.Wait()
		failed := slices.DeleteFunc(statuses, func(s string) bool { return s == "200" })
		if t.Logf("way %d: %d of %d failed, in %s", w, len(failed), n, time.Since(start)); len(failed) > 0 && w == throughRouter {
			t.Errorf("the router responded with %v", failed)
		}
	}
}

// drop drops the overlay packets of a node that match a rule, in both directions, until the returned function is called.
func (c *comparison) drop(t *testing.T, node, match string) (restore func()) {
	t.Helper()
	nft := func(rules string) {
		harness.Run(t, "nsenter", "--net="+harness.NetNS(c.Node(t, node).PID), "nft", rules)
	}
	for _, hook := range []string{"input", "output"} {
		nft(fmt.Sprintf("add table inet loss; add chain inet loss %s { type filter hook %[1]s priority -10; }; "+
			"add rule inet loss %[1]s udp dport 4789 %s drop", hook, match))
	}
	return func() { nft("delete table inet loss") }
}

func (c *comparison) packetLoss(t *testing.T) {
	defer c.drop(t, "w1", "numgen inc mod 11 == 0")()
	c.burst(t, wide, 40)
}

// unreachableNode cuts off one of two tasks while requests wait for it. Its node stays ready, so only the router can tell.
func (c *comparison) unreachableNode(t *testing.T) {
	client := c.client(true)
	defer client.CloseIdleConnections()
	var group sync.WaitGroup
	send := func(method, query string, within time.Duration) {
		for range 8 {
			group.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), within)
				defer cancel()
				q, _ := http.NewRequestWithContext(ctx, method, "https://pair.test/"+query, nil)
				response, err := client.Do(q)
				if err != nil {
					t.Errorf("%s: %v", method, err)
				} else if response.Body.Close(); response.StatusCode != http.StatusOK {
					t.Errorf("%s: %s", method, response.Status)
				}
			})
		}
	}
	send(http.MethodGet, "?delay=3s", 20*time.Second)
	time.Sleep(time.Second) // until they have reached the tasks
	defer c.drop(t, "w2", "")()
	time.Sleep(2 * time.Second) // until idle connections are closed
	send(http.MethodPost, "", 10*time.Second)
	group.Wait()
}
