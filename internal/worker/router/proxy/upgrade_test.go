package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestUpgradeWithBody(t *testing.T) {
	long := strings.Repeat("x", 2*maxShortBody)
	for name, c := range map[string]struct{ framed, body string }{
		"short":   {"Content-Length: 2\r\n\r\n{}", "{}"},
		"long":    {fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(long), long), long},
		"chunked": {"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", "{}"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				r.route("chat", Service{Tasks: []Task{r.task("chat", 1, func(w http.ResponseWriter, q *http.Request) {
					if body, err := io.ReadAll(q.Body); err != nil || string(body) != c.body {
						t.Errorf("the task received %d bytes, %v", len(body), err)
					}
					websocketEcho(w, q)
				})}}, "chat.test")
				conn := r.connectTLS(visitor, "chat.test")
				go io.WriteString(conn, "POST / HTTP/1.1\r\nHost: chat.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+c.framed)
				in := bufio.NewReader(conn)
				if got := read(http.ReadResponse(in, nil)); got.Status != http.StatusSwitchingProtocols {
					t.Fatalf("upgrade: %+v", got)
				}
				time.Sleep(time.Hour)
				go io.WriteString(conn, "late")
				got := make([]byte, len("hellolate"))
				if _, err := io.ReadFull(in, got); err != nil || string(got) != "hellolate" {
					t.Errorf("received %q, %v", got, err)
				}
			})
		})
	}
}
