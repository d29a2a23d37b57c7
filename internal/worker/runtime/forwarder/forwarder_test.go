package forwarder

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Graylog2/go-gelf/gelf"
	"github.com/fluent/fluent-logger-golang/fluent"
	"github.com/google/go-cmp/cmp"
	"github.com/tinylib/msgp/msgp"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// machine is a node with one container that logs to a server of the test.
type machine struct {
	*Forwarder
	Log
	writer *jsonlog.Writer
	end    chan struct{}
	stop   context.CancelFunc // the daemon
	work   sync.WaitGroup
}

func newMachine(t *testing.T, driver string, options map[string]string) *machine {
	t.Helper()
	dir := t.TempDir()
	m := &machine{end: make(chan struct{})}
	m.Log = Log{
		Origin: Origin{Source: jsonlog.Source{
			ID: strings.Repeat("0123456789ab", 6)[:64], Name: "web", ImageID: "sha256:abc", ImageName: "nginx:1", Argv: []string{"nginx", "-g", "x"},
			Labels: map[string]string{"my.tier": "front"}, Created: time.Unix(5, 0).UTC(),
		}},
		Driver: driver, Options: options, Path: filepath.Join(dir, "log"), Place: filepath.Join(dir, "sent.json"),
		End: func(context.Context) <-chan struct{} { return m.end },
		Running: func() bool {
			select {
			case <-m.end:
				return false
			default:
				return true
			}
		},
	}
	var err error
	m.writer, err = jsonlog.Open(jsonlog.Config{Path: m.Path})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.stop(); m.work.Wait() })
	m.boot(filepath.Join(dir, "journal"))
	return m
}

// boot starts the daemon.
func (m *machine) boot(journal string) {
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	m.Forwarder = New(Config{
		Journal: journal, Go: func(f func(context.Context)) { m.work.Go(func() { f(ctx) }) }, Log: slog.New(slog.DiscardHandler),
	})
	m.Follow(m.Log)
}

func (m *machine) print(t *testing.T, stderr bool, text string) {
	t.Helper()
	if err := m.writer.Write(jsonlog.Entry{
		Time: time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC), Stderr: stderr, Data: []byte(text),
	}); err != nil {
		t.Fatal(err)
	}
}

// server accepts connections at an address of its own, and returns the lines that it got.
func server(t *testing.T, at string) (address string, lines chan string, stop func()) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	lines = make(chan string, 100)
	var mu sync.Mutex
	var conns []net.Conn
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
			go func() {
				for s := bufio.NewScanner(c); s.Scan(); {
					lines <- s.Text()
				}
			}()
		}
	}()
	stop = func() {
		_ = l.Close()
		mu.Lock()
		defer mu.Unlock()
		for _, c := range conns {
			_ = c.Close()
		}
	}
	t.Cleanup(stop)
	return l.Addr().String(), lines, stop
}

func next[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(20 * time.Second):
		t.Fatal("nothing arrives")
		panic("not reached")
	}
}

// A line written while the server or the daemon is down is delivered later, once. The rest of a log is sent after the
// container exits.
func TestServerDown(t *testing.T) {
	at, lines, stop := server(t, "127.0.0.1:0")
	m := newMachine(t, "syslog", map[string]string{"syslog-address": "tcp://" + at, "tag": "{{.Name}}"})
	want := func(n int) {
		t.Helper()
		if got := next(t, lines); !regexp.MustCompile(fmt.Sprintf(`^<30>Jan  2 \d\d:04:05 web\[\d+\]: line %d$`, n)).MatchString(got) {
			t.Fatalf("%q instead of line %d", got, n)
		}
	}
	m.print(t, false, "line 1\n")
	want(1)
	stop()
	time.Sleep(50 * time.Millisecond) // the closed connection must be noticed first
	m.print(t, false, "line 2\n")
	m.print(t, false, "line 3\n")
	_, lines, _ = server(t, at)
	want(2)
	want(3)
	m.stop()
	m.work.Wait()
	m.print(t, false, "line 4\n")
	m.boot("")
	want(4)
	m.print(t, false, "line 5")
	close(m.end)
	want(5)
	m.Remove(t.Context(), m.Origin.ID)
	if len(m.jobs) > 0 {
		t.Error("the log is still being followed")
	}
}

// An unreachable server delays a removal only briefly.
func TestRemoveWithoutServer(t *testing.T) {
	slow.Skip(t)
	at, _, stop := server(t, "127.0.0.1:0")
	stop()
	m := newMachine(t, "gelf", map[string]string{"gelf-address": "tcp://" + at})
	m.print(t, false, "lost\n")
	close(m.end)
	begin := time.Now()
	m.Remove(t.Context(), m.Origin.ID)
	if took := time.Since(begin); took > 2*lastWait {
		t.Errorf("it took %v", took)
	}
}

func TestSyslogFormats(t *testing.T) {
	line := message{Entry: jsonlog.Entry{Time: time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC), Stderr: true, Data: []byte("x\n")}}
	for format, want := range map[string]string{
		"":             `^<131>Jan  2 \d\d:04:05 t\[\d+\]: x$`,
		"rfc3164":      `^<131>Jan  2 \d\d:04:05 host t\[\d+\]: x$`,
		"rfc5424":      `^<131>1 2026-01-02T03:04:05Z host t \d+ t - x$`,
		"rfc5424micro": `^<131>1 2026-01-02T03:04:05.678000Z host t \d+ t - x$`,
	} {
		s, err := newSyslog(map[string]string{"syslog-address": "udp://127.0.0.1", "syslog-facility": "local0", "syslog-format": format},
			"t", nil)
		if err != nil {
			t.Fatal(err)
		}
		s.host = "host"
		if got := string(s.encode(line)); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: %s", format, got)
		}
	}
	if _, err := newSyslog(nil, "t", []string{t.TempDir() + "/absent"}); err == nil || !strings.Contains(err.Error(), "syslog-address") {
		t.Errorf("no local syslog: %v", err)
	}
}

func TestSyslogDropsEmptyLines(t *testing.T) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	m := newMachine(t, "syslog", map[string]string{"syslog-address": "udp://" + conn.LocalAddr().String()})
	m.print(t, false, "\n")
	m.print(t, false, "text\n")
	buf := make([]byte, 1024)
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	if n, err := conn.Read(buf); err != nil || !strings.HasSuffix(string(buf[:n]), ": text") {
		t.Errorf("first message %q, %v", buf[:n], err)
	}
}

func TestGELF(t *testing.T) {
	r, err := gelf.NewReader("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := newMachine(t, "gelf", map[string]string{"gelf-address": "udp://" + r.Addr(), "labels": "my.tier"})
	long := strings.Repeat("0123456789", 1000)
	m.print(t, true, long+"\n")
	got, err := r.ReadMessage()
	if err != nil {
		t.Fatal(err)
	}
	if got.Short != long || got.Level != 3 || got.TimeUnix != 1767323045.678 {
		t.Errorf("%+v", got)
	}
	want := map[string]any{
		"_container_id": m.Origin.ID, "_container_name": "web", "_image_id": "sha256:abc", "_image_name": "nginx:1", "_command": "nginx -g x",
		"_tag": "0123456789ab", "_created": "1970-01-01T00:00:05Z", "_my.tier": "front",
	}
	if d := cmp.Diff(want, got.Extra); d != "" {
		t.Error(d)
	}
}

// Containers wait for a log server only if their options require it.
func TestCheckRequiredServer(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	there, away := l.Addr().String(), "unix://"+filepath.Join(t.TempDir(), "none")
	t.Cleanup(func() { _ = l.Close() })
	for _, c := range []struct{ driver, address, async, err string }{
		{"fluentd", away, "", ""},
		{"fluentd", away, "true", ""},
		{"fluentd", there, "false", ""},
		{"fluentd", away, "false", "failed to initialize logging driver: connect to " + away},
		{"json-file", "", "", ""},
	} {
		err := CheckRequiredServer(t.Context(), c.driver, map[string]string{"fluentd-address": c.address, "fluentd-async": c.async})
		if (err == nil) != (c.err == "") || err != nil && !strings.HasPrefix(err.Error(), c.err) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestFluentd(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	got := make(chan fluent.Message, 10)
	go func() {
		for refused := false; ; refused = true { // the first message is not confirmed
			c, err := l.Accept()
			if err != nil {
				return
			}
			for r := msgp.NewReader(c); ; {
				var m fluent.Message
				if m.DecodeMsg(r) != nil || !refused {
					break
				}
				answer, _ := (&fluent.AckResp{Ack: m.Option["chunk"]}).MarshalMsg(nil)
				_, _ = c.Write(answer)
				got <- m
			}
			_ = c.Close()
		}
	}()
	m := newMachine(t, "fluentd",
		map[string]string{"fluentd-address": l.Addr().String(), "fluentd-request-ack": "true", "tag": "docker.{{.Name}}"})
	m.print(t, false, strings.Repeat("x", jsonlog.MaxLine))
	m.print(t, false, "y\n")
	first, second := next(t, got), next(t, got)
	record, _ := second.Record.(map[string]any)
	for key, want := range map[string]any{
		"container_id": m.Origin.ID, "container_name": "/web", "source": "stdout", "log": "y",
		"partial_message": "true", "partial_ordinal": "2", "partial_last": "true",
	} {
		if record[key] != want {
			t.Errorf("%s: %v", key, record[key])
		}
	}
	if begin, _ := first.Record.(map[string]any); first.Tag != "docker.web" || begin["partial_id"] != record["partial_id"] ||
		begin["partial_last"] != "false" {
		t.Errorf("%s %v", first.Tag, begin["partial_id"])
	}
}

func TestJournald(t *testing.T) {
	m := newMachine(t, "journald", map[string]string{"labels": "my.tier"})
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: m.cfg.Journal, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	m.print(t, false, "caf\u00e9\n")
	buf := make([]byte, 64<<10)
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	n, err := conn.Read(buf)
	if err != nil {
		t.Fatal(err)
	}
	want := "CONTAINER_ID=0123456789ab\nCONTAINER_ID_FULL=" + m.Origin.ID +
		"\nCONTAINER_NAME=web\nCONTAINER_TAG=0123456789ab\nIMAGE_NAME=nginx:1\n" +
		"MY_TIER=front\nSYSLOG_IDENTIFIER=0123456789ab\nPRIORITY=6\nSYSLOG_TIMESTAMP=2026-01-02T03:04:05.678Z\nMESSAGE=caf\u00e9\n"
	if d := cmp.Diff(want, string(buf[:n])); d != "" {
		t.Error(d)
	}
	m.print(t, false, strings.Repeat("x", jsonlog.MaxLine))
	m.print(t, false, "y\n")
	for i, marked := range []bool{true, false} {
		n, err := conn.Read(buf)
		if err != nil || strings.Contains(string(buf[:n]), "CONTAINER_PARTIAL_MESSAGE=true") != marked {
			t.Errorf("part %d of a long line: %.400q, %v", i+1, buf[:n], err)
		}
	}
	if got := string(appendField(nil, "A", []byte("b\nc"))); got != "A\n\x03\x00\x00\x00\x00\x00\x00\x00b\nc\n" {
		t.Errorf("several lines: %q", got)
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct{ driver, options, want string }{
		{"syslog", "syslog-address=tcp+tls://logs:6514 syslog-facility=local3 syslog-format=rfc5424 tag=x labels=a env=b", ""},
		{"syslog", "syslog-address=unix:///dev/log syslog-facility=16", ""},
		{"syslog", "", ""},
		{"syslog", "syslog-address=logs:514", "invalid value for syslog-address: "},
		{"syslog", "syslog-facility=local9", "not a syslog facility"},
		{"syslog", "syslog-format=x", `"x" is none of rfc3164, rfc5424, rfc5424micro`},
		{"syslog", "colour=red", "unknown log opt 'colour' for syslog log driver"},
		{"journald", "tag=x", ""},
		{"fluentd", "fluentd-address=logs fluentd-async=true fluentd-buffer-limit=8m fluentd-retry-wait=2s", ""},
		{"fluentd", "fluentd-address=http://logs", "should begin with"},
		{"fluentd", "fluentd-async=maybe", `"maybe" cannot be read`},
		{"gelf", "gelf-address=udp://logs:12201 gelf-compression-type=zlib gelf-compression-level=9", ""},
		{"gelf", "", "gelf-address is a required parameter"},
		{"gelf", "gelf-address=udp://logs", "has no port"},
		{"gelf", "gelf-address=tcp://logs:1 gelf-compression-type=zlib", "for udp addresses only"},
	} {
		options := map[string]string{}
		for kv := range strings.FieldsSeq(c.options) {
			key, value, _ := strings.Cut(kv, "=")
			options[key] = value
		}
		err := Check(c.driver, options)
		if c.want == "" != (err == nil) || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: %v, want %q", c.driver, c.options, err, c.want)
		}
	}
}
