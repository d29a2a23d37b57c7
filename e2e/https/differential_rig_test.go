package https

import (
	"bufio"
	"compress/gzip"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// This file sends one request to the same task in three ways, and compares what the task and the client see.

// backend is a port of the test program, with its route, its published port and the port of nginx or Traefik in front of that.
type backend struct {
	host               string
	published, referee int
}

var (
	wide   = backend{"wide.test", 8080, 9080}
	narrow = backend{"narrow.test", 8081, 9081}
)

type way int

const (
	throughPort way = iota
	throughRouter
	throughNginx
	throughTraefik
)

// comparison is a swarm whose router and published ports on m1 lead to tasks on the workers.
type comparison struct {
	*harness.Swarm

	lan   *harness.ExternalHost
	roots *x509.CertPool
	// manual is the page that must list the deliberate differences.
	manual string
}

// startNginx starts the referee on the LAN, as a plain reverse proxy without buffering.
func (c *comparison) startNginx(t *testing.T, program string) {
	t.Helper()
	dir, servers := t.TempDir(), ""
	for _, b := range []backend{wide, narrow} {
		servers += fmt.Sprintf("server { listen %s:%d; location / { proxy_pass http://%s:%d; } }\n",
			c.lan.Addr, b.referee, c.Node(t, "m1").Addr, b.published)
	}
	config := fmt.Sprintf(`user root; daemon off; master_process off; pid %[1]s/pid; events {}
http {
	access_log off; client_max_body_size 0; underscores_in_headers on; large_client_header_buffers 4 32k; proxy_buffer_size 32k;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off; proxy_buffers 8 32k; proxy_redirect off;
	proxy_set_header Host $http_host; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;
	%s
}`, dir, servers)
	if err := os.WriteFile(filepath.Join(dir, "conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "nsenter", "--net="+c.lan.NetNS, "ip", "link", "set", "lo", "up")
	cmd := exec.Command(program, "-p", dir, "-e", filepath.Join(dir, "log"), "-c", filepath.Join(dir, "conf"))
	cmd.Stderr = os.Stderr
	if err := harness.InNetNS(c.lan.NetNS, cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
}

// halfCloser is a connection whose sending side can be closed.
type halfCloser interface {
	net.Conn
	CloseWrite() error
}

func (c *comparison) dial(w way, b backend) (conn halfCloser, err error) {
	node := c.Nodes[0].Addr
	referee := fmt.Sprint(c.lan.Addr, ":", b.referee)
	address := [...]string{fmt.Sprint(node, ":", b.published), node + ":443", referee, referee}[w]
	err = harness.InNetNS(c.lan.NetNS, func() error {
		tcp, err := net.DialTimeout("tcp", address, 2*time.Minute)
		conn, _ = tcp.(halfCloser)
		return err
	})
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(3 * time.Minute))
	if w == throughRouter {
		conn = tls.Client(conn, &tls.Config{ServerName: b.host, RootCAs: c.roots})
	}
	if w == throughTraefik {
		conn = tls.Client(conn, &tls.Config{ServerName: b.host, InsecureSkipVerify: true})
	}
	return conn, nil
}

// request is what a client does. See scripted in e2e/testapp for the headers that steer the task.
type request struct {
	line    string // by default GET / HTTP/1.1
	headers []string
	body    string
	// response is what the task sends, with \n for the ends of lines.
	response string
	// drip is the pause between the halves of the request, and wait the time before the client reads.
	drip, wait time.Duration
	// halfClose closes the sending side after the request. After an upgrade, the client always does, once it has sent "ping".
	halfClose bool
	// decode decompresses the response.
	decode bool
}

func (r request) head(host string) string {
	lines := append([]string{"GET / HTTP/1.1", "Host: " + host}, r.headers...)
	if r.line != "" {
		lines[0] = r.line
	}
	if r.response != "" {
		lines = append(lines, "Script-Response: "+base64.StdEncoding.EncodeToString([]byte(strings.ReplaceAll(r.response, "\n", "\r\n"))))
	}
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

// observation is what the task and the client have seen, by aspect.
type observation map[string]string

func (o observation) addHeaders(prefix, head string) (first string) {
	first, fields, _ := strings.Cut(head, "\r\n")
	for line := range strings.Lines(fields) {
		if name, value, ok := strings.Cut(line, ":"); ok {
			key := prefix + textproto.CanonicalMIMEHeaderKey(name)
			if strings.HasPrefix(key, prefix+"Sec-Websocket-") {
				key = prefix + name
			}
			o[key] += "[" + strings.TrimSpace(value) + "]"
		}
	}
	return first
}

func (c *comparison) observe(w way, b backend, r request) observation {
	conn, err := c.dial(w, b)
	if err != nil {
		return observation{"status": err.Error()}
	}
	defer conn.Close()
	go func() { // a failure shows in the response
		rest := r.head(b.host) + r.body
		if half := len(rest) / 2; r.drip > 0 {
			_, _ = io.WriteString(conn, rest[:half])
			time.Sleep(r.drip)
			rest = rest[half:]
		}
		_, _ = io.WriteString(conn, rest)
		if r.halfClose {
			_ = conn.CloseWrite()
		}
	}()
	time.Sleep(r.wait)
	in, head := bufio.NewReader(conn), ""
	for !strings.HasSuffix(head, "\r\n\r\n") {
		line, err := in.ReadString('\n')
		head += line
		if err != nil {
			return observation{"status": "none"}
		}
		if strings.HasPrefix(head, "HTTP/1.1 100 ") && line == "\r\n" {
			head = ""
		}
	}
	o, method := observation{}, strings.Fields(r.head(""))[0]
	o["status"] = strings.Fields(o.addHeaders("response ", head))[1]
	seen, _ := base64.StdEncoding.DecodeString(strings.Trim(o["response Seen-Head"], "[]"))
	o["request line"], o["request body"] = o.addHeaders("request ", string(seen)), o["response Seen-Body"]
	maps.DeleteFunc(o, func(key, _ string) bool { return strings.HasPrefix(key, "response Seen-") })
	if o["status"] == "101" {
		_, _ = io.WriteString(conn, "ping")
		_ = conn.CloseWrite()
		rest, _ := io.ReadAll(in)
		o["response body"] = string(rest)
		return o
	}
	response, err := http.ReadResponse(bufio.NewReader(io.MultiReader(strings.NewReader(head), in)), &http.Request{Method: method})
	if err != nil {
		o["response body"] = err.Error()
		return o
	}
	defer response.Body.Close()
	digest, body := sha256.New(), io.Reader(response.Body)
	if r.decode && response.Header.Get("Content-Encoding") == "gzip" {
		body, err = gzip.NewReader(body)
		if err != nil {
			o["response body"] = err.Error()
			return o
		}
	}
	size, err := io.Copy(digest, body)
	o["response body"], o["response trailers"] = fmt.Sprintf("%d %.4x", size, digest.Sum(nil)), fmt.Sprint(response.Trailer)
	if err != nil {
		o["response body"] = "cut off"
	}
	return o
}

// difference is a deliberate difference between a published port and the router.
type difference struct {
	// listed is the text by which the manual lists it.
	listed string
	// aspects are those that may differ.
	aspects []string
	// applies reports whether it explains the values at the published port and at the router; nil if it always does.
	applies func(r request, port, router string) bool
	// asNginx is set if the router must then agree with nginx.
	asNginx bool
}

// compare fails the test for each aspect in which the router differs from the published port, unless that is deliberate.
func (c *comparison) compare(t *testing.T, b backend, r request, wantStatus string) {
	t.Helper()
	port, router := c.observe(throughPort, b, r), c.observe(throughRouter, b, r)
	if wantStatus != "" && port["status"] != wantStatus {
		t.Errorf("%.300q: the published port has the status %s, want %s", r.head(b.host), port["status"], wantStatus)
	}
	aspects := maps.Clone(port)
	if maps.Copy(aspects, router); port["status"] != router["status"] {
		aspects = observation{"status": ""}
	}
	var nginx observation
	for _, aspect := range slices.Sorted(maps.Keys(aspects)) {
		if port[aspect] == router[aspect] {
			continue
		}
		i := slices.IndexFunc(deliberate, func(d difference) bool {
			return slices.Contains(d.aspects, aspect) && (d.applies == nil || d.applies(r, port[aspect], router[aspect]))
		})
		if nginx == nil && (i < 0 || deliberate[i].asNginx) {
			nginx = c.observe(throughNginx, b, r)
		}
		switch {
		case i < 0, deliberate[i].asNginx && nginx[aspect] != router[aspect]:
			t.Errorf("%s: %.200q at the published port, %.200q at the router, %.200q at nginx\nrequest: %.600q\nresponse: %.300q",
				aspect, port[aspect], router[aspect], nginx[aspect], r.head(b.host), r.response)
		case !strings.Contains(c.manual, deliberate[i].listed):
			t.Errorf("the manual does not list %q", deliberate[i].listed)
		}
	}
}
