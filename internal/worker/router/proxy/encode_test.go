package proxy

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// An encodable request has the bytes that net/http would send.
func FuzzAppendRequest(f *testing.F) {
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "", "A B"} {
		for _, name := range []string{"Cookie", "User-Agent", "Host", "Content-Length", "Transfer-Encoding", "Trailer", "A B"} {
			f.Add(method, "shop.test", "a%2Fb", "q=1", name, " 7\t", "")
			f.Add(method, "shop.test:8443", "/ä", "", name, "", "order")
		}
	}
	for _, odd := range []string{"a\r\nb: c", "\x00", "ä", "[fe80::1%25eth0]", ""} {
		f.Add("GET", odd, "", "", "A", "", "")
		f.Add("GET", "shop.test", odd, "", "A", "", "")
		f.Add("GET", "shop.test", "", odd, "A", "", "")
		f.Add("GET", "shop.test", "", "", "A", odd, "")
	}
	f.Fuzz(func(t *testing.T, method, host, path, query, name, value, body string) {
		r := &http.Request{
			Method: method, Host: host, URL: &url.URL{Scheme: "http", Host: "task:80", RawQuery: query},
			Header: http.Header{"User-Agent": {""}, "Accept": {"*/*"}, "Via": nil},
		}
		r.Header[name] = []string{value, "second"}
		if setPath(r.URL, "/"+path); body != "" {
			r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		}
		if !encodable(r) {
			return
		}
		var want bytes.Buffer
		must(t, r.Write(&want))
		if got := string(appendRequest(nil, r, []byte(body))); got != want.String() {
			t.Errorf("got  %q\nwant %q", got, &want)
		}
	})
}
