package proxy

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestGRPCBesideHTTP1(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		old := taskAt("old", 2)
		l, s := newPort(int(old.Port)), &http.Server{Handler: http.HandlerFunc(echo)}
		go s.Serve(l)
		r.onClose(func() { _ = s.Close() })
		r.backends[address(old)] = l
		r.route("old", Service{Tasks: []Task{old}}, "old.test")
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		for _, q := range []struct{ host, media, want string }{
			{"shop.test", "application/grpc", "HTTP/2.0"},
			{"shop.test", "application/json", "HTTP/1.1"},
			{"shop.test", "application/grpc+proto", "HTTP/2.0"},
			{"shop.test", "application/grpc-web", "HTTP/1.1"},
			{"old.test", "application/grpc", "HTTP/1.1"},
		} {
			got := do(c, http.MethodPost, "https://"+q.host+"/a.B/C", strings.NewReader("call"), "Content-Type", q.media)
			if seen := got.seen(); seen.Proto != q.want || seen.Body != 4 {
				t.Errorf("%s at %s: %+v, want %s", q.media, q.host, got, q.want)
			}
		}
	})
}

func TestGRPCStreamBesideHTTP1MayBeSilent(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		body, send := io.Pipe()
		time.AfterFunc(2*progressTimeout, func() { _ = send.Close() })
		got := do(r.client(visitor, 2), http.MethodPost, "https://shop.test/a.B/C", body, "Content-Type", "application/grpc")
		wantStatus(t, "the stream", got, http.StatusOK)
	})
}
