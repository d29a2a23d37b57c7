package proxy

import (
	"cmp"
	"compress/gzip"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestCompression(t *testing.T) {
	page := strings.Repeat("<p>text</p>", 20_000)
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		task := r.task("web", 1, func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set("Etag", `"1"`)
			w.Header().Set("Vary", "Cookie")
			if name, value, ok := strings.Cut(q.Header.Get("Respond"), ": "); ok {
				w.Header().Set(name, value)
			}
			http.ServeContent(w, q, "page.html", time.Time{}, strings.NewReader(cmp.Or(q.Header.Get("Body"), page)))
		})
		r.route("web", Service{Compress: true, Tasks: []Task{task}}, "shop.test")
		r.route("off", Service{Tasks: []Task{task}}, "off.test")
		for _, accept := range []string{"gzip", "br, GZIP; q=0.5", "*"} {
			got := get(c, "https://shop.test/", "Accept-Encoding", accept)
			wantHeaders(t, accept, got.Header, "Content-Encoding", "gzip", "Vary", "Cookie, Accept-Encoding", "Etag", `W/"1"`, "Accept-Ranges", "")
			decoder, err := gzip.NewReader(strings.NewReader(got.Body))
			must(t, err)
			if plain, err := io.ReadAll(decoder); err != nil || string(plain) != page || len(got.Body) > len(page)/10 {
				t.Errorf("%s: %d bytes decode to %d, %v", accept, len(got.Body), len(plain), err)
			}
		}
		for _, accept := range []string{"", "br", "gzip;q=0", "*, gzip;q=0.0"} {
			got := get(c, "https://shop.test/", "Accept-Encoding", accept)
			wantHeaders(t, accept, got.Header, "Content-Encoding", "", "Vary", "Cookie, Accept-Encoding", "Etag", `"1"`)
		}
		for header := range slices.Chunk([]string{
			"Range", "bytes=0-4999", "Body", page[:minCompressed-1], "Cache-Control", "no-transform",
			"Respond", "Content-Type: text/event-stream", "Respond", "Content-Type: application/grpc+json", "Respond", "Content-Type: image/png",
			"Respond", "Content-Type: application/x-ndjson", "Respond", "Content-Encoding: br", "Respond", "Cache-Control: private, no-transform",
			"Respond", "Content-Digest: sha-256=:a:",
		}, 2) {
			if got := get(c, "https://shop.test/", "Accept-Encoding", "gzip", header[0], header[1]); !strings.HasPrefix(got.Body, "<p>") {
				t.Errorf("%.40q: %.20q, %v", header, got.Body, got.Err)
			}
		}
		cached := get(c, "https://shop.test/", "Accept-Encoding", "gzip", "If-None-Match", `W/"1"`)
		wantStatus(t, "revalidation", cached, http.StatusNotModified)
		wantHeaders(t, "revalidation", cached.Header, "Etag", `W/"1"`, "Vary", "Cookie, Accept-Encoding")
		wantHeaders(t, "without the option", get(c, "https://off.test/", "Accept-Encoding", "gzip").Header, "Content-Encoding", "", "Vary", "Cookie")
	})
}

// Slow responses arrive part by part, use a bounded number of encoders, and return them even if they break off.
func TestCompressionOfSlowResponses(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Compress: true, Tasks: []Task{r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "first")
			w.(http.Flusher).Flush()
			time.Sleep(time.Minute)
			panic(http.ErrAbortHandler)
		})}}, "shop.test")
		open := func(c *http.Client, compressed bool) io.Reader {
			start := time.Now()
			response, err := c.Get("https://shop.test/")
			must(t, err)
			r.onClose(func() { _ = response.Body.Close() })
			if part, err := io.ReadAll(io.LimitReader(response.Body, 5)); string(part) != "first" || response.Uncompressed != compressed {
				t.Fatalf("%q, %v, compressed: %t", part, err, response.Uncompressed)
			}
			wantElapsed(t, "the first part", start, 0)
			return response.Body
		}
		c.Transport.(*http.Transport).DisableCompression = false
		other := func(i int) *http.Client {
			c := r.client("198.51.100."+strconv.Itoa(i), 1)
			c.Transport.(*http.Transport).DisableCompression = false
			return c
		}
		var last io.Reader
		for range maxClientEncoders {
			last = open(c, true)
		}
		open(c, false)
		for i := maxClientEncoders; i <= maxEncoders; i++ {
			open(other(i), i < maxEncoders)
		}
		if _, err := io.ReadAll(last); err == nil {
			t.Error("a response that broke off looks complete")
		}
		synctest.Wait()
		open(c, true)
	})
}

func TestMemoryOfEncoders(t *testing.T) {
	var all encoders
	var before, after runtime.MemStats
	part := []byte(strings.Repeat("text", len(buffer{})/4))
	runtime.ReadMemStats(&before)
	for range maxEncoders {
		all.acquire(new(client), false).encode(part, false)
	}
	runtime.ReadMemStats(&after)
	megabytes := (after.TotalAlloc - before.TotalAlloc) / 1e6
	if t.Logf("all encoders take %d MB", megabytes); megabytes > 100 {
		t.Error("that is more than 100 MB")
	}
}
