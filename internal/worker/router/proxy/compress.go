package proxy

import (
	"bytes"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/gzip"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

// startCompression returns an encoder if a response is to be compressed, or else nil, and adapts its headers h.
func (x *exchange) startCompression(h http.Header, response *http.Response) *encoder {
	if !x.route.service.Compress {
		return nil
	}
	if response.StatusCode == http.StatusNotModified { // its headers replace those of the cached response
		if h["Vary"] != nil {
			varyByEncoding(h)
		}
		if hasToken(x.r.Header["If-None-Match"], "W/"+h.Get("Etag")) {
			weakenETag(h)
		}
		return nil
	}
	short := response.ContentLength >= 0 && response.ContentLength < minCompressed
	whole := response.StatusCode != http.StatusNoContent && response.StatusCode != http.StatusPartialContent
	allowed := transformable(h) && transformable(response.Header) // a label may have replaced the task's header
	if short || !whole || !allowed || !isText(h.Get("Content-Type")) {
		return nil
	}
	varyByEncoding(h)
	if !wantsGzip(x.r) {
		return nil
	}
	e := x.proxy.encoders.acquire(x.conn.client, x.trusted)
	if e != nil {
		h.Set("Content-Encoding", "gzip")
		delete(h, "Content-Length")
		delete(h, "Accept-Ranges") // the task's offsets do not apply to the compressed body
		weakenETag(h)
	}
	return e
}

func varyByEncoding(h http.Header) {
	if !hasToken(h["Vary"], "Accept-Encoding") && !hasToken(h["Vary"], "*") {
		h.Add("Vary", "Accept-Encoding")
	}
}

func weakenETag(h http.Header) {
	if tag := h.Get("Etag"); tag != "" && !strings.HasPrefix(tag, "W/") {
		h.Set("Etag", "W/"+tag)
	}
}

// isText reports whether a content type is that of a text document, and not of a stream of messages.
func isText(contentType string) bool {
	media, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	switch media = strings.TrimSpace(media); media {
	case "text/event-stream", "application/stream+json", "application/connect+json":
		return false
	case "application/json", "application/javascript", "application/x-javascript", "application/xml", "application/yaml":
		return true
	}
	if strings.HasPrefix(media, "application/grpc") {
		return false
	}
	return strings.HasPrefix(media, "text/") || strings.HasSuffix(media, "+json") || strings.HasSuffix(media, "+xml")
}

// transformable reports whether the headers of a response allow another encoding of its body.
func transformable(h http.Header) bool {
	for _, name := range [...]string{"Content-Encoding", "Content-Range", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5"} {
		if h[name] != nil {
			return false
		}
	}
	return !hasToken(h["Cache-Control"], "no-transform")
}

// wantsGzip reports whether a request asks for a whole body and accepts gzip (RFC 9110, section 12.5.3).
func wantsGzip(r *http.Request) bool {
	if r.Method == http.MethodHead || r.Header["Range"] != nil || hasToken(r.Header["Cache-Control"], "no-transform") {
		return false
	}
	anyCoding := false
	for item := range strings.SplitSeq(strings.ToLower(strings.Join(r.Header["Accept-Encoding"], ",")), ",") {
		coding, parameter, weighted := strings.Cut(item, ";")
		weight := 1.0
		if weighted {
			weight, _ = strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64) // zero if it is malformed
		}
		switch strings.TrimSpace(coding) {
		case "gzip":
			return weight > 0
		case "*":
			anyCoding = weight > 0
		}
	}
	return anyCoding
}

// encoder compresses one body at a time.
type encoder struct {
	gzip   *gzip.Writer
	out    bytes.Buffer
	client *client
}

// encode returns the next part of the body in a form that the client can decode at once. The result is valid until the
// next call.
func (e *encoder) encode(part []byte, last bool) []byte {
	rawsocket.WakeScheduler() // so that other requests can preempt this one
	e.out.Reset()
	_, _ = e.gzip.Write(part) // a Buffer does not fail
	if last {
		_ = e.gzip.Close()
	} else {
		_ = e.gzip.Flush()
	}
	return e.out.Bytes()
}

// encoders bounds the encoders in use, each of which takes about a megabyte. The zero value is ready to use.
type encoders struct {
	inUse atomic.Int64
	idle  sync.Pool // of *encoder
}

// acquire returns an encoder, or nil if too many are in use, in total or for the client.
func (s *encoders) acquire(c *client, trusted bool) *encoder {
	total, own := s.inUse.Add(1), c.encoders.Add(1)
	if total > maxEncoders || own > maxClientEncoders && !trusted {
		c.encoders.Add(-1)
		s.inUse.Add(-1)
		return nil
	}
	e, _ := s.idle.Get().(*encoder)
	if e == nil {
		e = &encoder{gzip: gzip.NewWriter(nil)}
	}
	e.client = c
	e.gzip.Reset(&e.out)
	return e
}

// release returns an encoder, which may be nil.
func (s *encoders) release(e *encoder) {
	if e != nil {
		e.client.encoders.Add(-1)
		s.idle.Put(e)
		s.inUse.Add(-1)
	}
}
