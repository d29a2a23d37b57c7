package proxy

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestResponseHeaders(t *testing.T) {
	const hsts = "Strict-Transport-Security"
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{
			Headers: map[string]string{strings.ToLower(hsts): "max-age=9", "task": "", "date": ""}, Redirects: []string{"www.test"},
			Authenticate: true, UsersPaths: []string{"/admin"},
			Tasks: []Task{r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(hsts, "max-age=1") })},
		}, "shop.test")
		for url, status := range map[string]int{"https://shop.test/": 200, "https://shop.test/admin": 401, "https://www.test/": 308} {
			got := get(c, url)
			wantStatus(t, url, got, status)
			wantHeaders(t, url, got.Header, hsts, "max-age=9", "Task", "", "Date", "")
		}
		wantHeaders(t, "over HTTP", get(r.client(visitor, 1), "http://shop.test/").Header, hsts, "", "Location", "https://shop.test/")
	})
}

func TestStickySessions(t *testing.T) {
	var cookie string
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Sticky: true, Tasks: []Task{r.task("a", 1, echo)}}, "shop.test")
		set, err := http.ParseSetCookie(get(r.client(visitor, 2), "https://shop.test/").Header.Get("Set-Cookie"))
		if err != nil || !set.Secure || !set.HttpOnly {
			t.Fatal(set, err)
		}
		cookie = set.Name + "=" + set.Value
	})
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) { // at other routers
		a, b, other := r.task("a", 1, echo), r.task("b", 2, echo), r.task("c", 3, echo)
		stays := func(cookie, task string) {
			for range 20 {
				wantHeaders(t, "in a session", get(c, "https://shop.test/", "Cookie", "x=1; "+cookie).Header, "Task", task, "Set-Cookie", "")
			}
		}
		r.route("web", Service{Sticky: true, Tasks: []Task{b, a, other}}, "shop.test")
		stays(cookie, "a")
		for name, tasks := range map[string][]Task{"withdrawn": {b, other}, "unreachable": {taskAt("a", 9), b, other}} {
			r.route("web", Service{Sticky: true, Tasks: tasks}, "shop.test")
			got := do(c, http.MethodPost, "https://shop.test/", strings.NewReader("x"), "Cookie", cookie)
			wantStatus(t, name, got, http.StatusOK)
			next, _, _ := strings.Cut(got.Header.Get("Set-Cookie"), ";")
			stays(next, got.Header.Get("Task"))
		}
	})
}

func TestRateLimit(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		s := Service{RateLimit: &RateLimit{Requests: 2, Period: time.Minute, Paths: []string{"/login"}}, Tasks: []Task{r.task("web", 1, echo)}}
		r.route("web", s, "shop.test")
		r.route("blog", s, "blog.test")
		r.configure(func(s *Settings) { s.TrustedProxies = ranges("10.9.0.1/32") })
		const url = "https://shop.test/login"
		c, balancer := r.client("2001:db8::1", 2), r.client("10.9.0.1", 1)
		wantStatus(t, "the first", get(c, url), 200)
		wantStatus(t, "the second", get(c, url), 200)
		wantHeaders(t, "the third", get(c, url).Header, "Retry-After", "30")
		r.route("web", s, "shop.test")
		wantStatus(t, "after an update", get(c, url), 429)
		wantStatus(t, "another spelling", get(c, "https://shop.test//LOGIN"), 429)
		wantStatus(t, "a forged address", get(c, url, "X-Forwarded-For", visitor), 429)
		wantStatus(t, "the same /64", get(balancer, url, "X-Forwarded-For", "2001:db8::2"), 429)
		wantStatus(t, "another client", get(balancer, url, "X-Forwarded-For", visitor), 200)
		wantStatus(t, "another path", get(c, "https://shop.test/"), 200)
		wantStatus(t, "another service", get(c, "https://blog.test/login"), 200)
		time.Sleep(30 * time.Second)
		wantStatus(t, "after the wait", get(c, url), 200)
		wantStatus(t, "once more", get(c, url), 429)
	})
}

func TestManyClientsDoNotResetALimit(t *testing.T) {
	b, guesser := bucketsFor(&RateLimit{Requests: 2, Period: time.Hour}, nil), netip.MustParseAddr(visitor)
	b.take(guesser)
	b.take(guesser)
	client := netip.MustParseAddr("10.0.0.0")
	for range 10 * maxBuckets {
		client = client.Next()
		if _, ok := b.take(client); !ok {
			t.Fatalf("the first request of %s is refused", client)
		}
	}
	if _, ok := b.take(guesser); ok || len(b.byClient) != maxBuckets {
		t.Errorf("admitted: %t, with %d buckets", ok, len(b.byClient))
	}
}
