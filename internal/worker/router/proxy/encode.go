package proxy

import (
	"net/http"
	"net/textproto"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// encodable reports whether all parts of a request can be written as they are. The transport converts or refuses others.
func encodable(r *http.Request) bool {
	for name, values := range r.Header {
		if !httpguts.ValidHeaderFieldName(name) {
			return false
		}
		for _, value := range values {
			if !httpguts.ValidHeaderFieldValue(value) {
				return false
			}
		}
	}
	plainMethod := httpguts.ValidHeaderFieldName(r.Method) && r.Method != http.MethodConnect // both are tokens
	plainHost := r.Host != "" && httpguts.ValidHostHeader(r.Host) && !strings.Contains(r.Host, "%")
	return plainMethod && plainHost && visible(r.URL.Opaque) && visible(r.URL.RawQuery) // RequestURI escapes the path
}

// visible reports whether a text has no ASCII space or control character.
func visible(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r == 0x7f })
}

// appendRequest appends an encodable request in HTTP/1.1. The result is that of Request.Write, which is slower.
func appendRequest(b []byte, r *http.Request, body []byte) []byte {
	b = append(append(b, r.Method...), ' ')
	b = append(append(b, r.URL.RequestURI()...), " HTTP/1.1\r\n"...)
	b = appendHeader(b, "Host", r.Host)
	if agents := r.Header["User-Agent"]; len(agents) > 0 && agents[0] != "" {
		b = appendHeader(b, "User-Agent", agents[0])
	}
	expectsBody := r.Method == http.MethodPost || r.Method == http.MethodPut || r.Method == http.MethodPatch
	if len(body) > 0 || expectsBody {
		b = appendHeader(b, "Content-Length", strconv.Itoa(len(body)))
	}
	names := make([]string, 0, 32) // on the stack
	for name := range r.Header {
		switch name {
		case "Host", "User-Agent", "Content-Length", "Transfer-Encoding", "Trailer":
		default:
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		for _, value := range r.Header[name] {
			b = appendHeader(b, name, value)
		}
	}
	return append(append(b, "\r\n"...), body...)
}

func appendHeader(b []byte, name, value string) []byte {
	b = append(append(b, name...), ": "...)
	return append(append(b, textproto.TrimString(value)...), "\r\n"...)
}
