package logs

import (
	"strconv"
	"strings"
)

// Access is an entry of the HTTPS router's access log.
type Access struct {
	// Client is empty if a trusted proxy reported a malformed address.
	Client   string `json:"client,omitempty"`
	Method   string `json:"method"`
	Host     string `json:"host"`
	Path     string `json:"path"`
	Protocol string `json:"protocol"`
	Status   int    `json:"status"`
	// Bytes is the size of the response's body.
	Bytes        int64   `json:"bytes"`
	Milliseconds float64 `json:"durationMs"`
	// RequestID is the X-Request-Id. It is empty in an entry that a release before 1.3 has written.
	RequestID string `json:"requestId,omitempty"`
	// Task is the last task that was tried, if any, and Error the reason of a failure.
	Task  string `json:"task,omitempty"`
	Error string `json:"error,omitempty"`
}

// ParseAccess parses an entry of an access log, such as
//
//	203.0.113.9 GET shop.example.com/cart HTTP/2.0 502 16B 1000.3ms shop_web.2 id=5f0c9a1e connection refused
//
// ok is false for any other line.
func ParseAccess(line string) (a Access, ok bool) {
	f := strings.SplitN(line, " ", 9)
	if len(f) < 8 {
		return a, false
	}
	status, statusErr := strconv.Atoi(f[4])
	size, sizeErr := strconv.ParseInt(strings.TrimSuffix(f[5], "B"), 10, 64)
	tenths, durationErr := strconv.ParseInt(strings.Replace(strings.TrimSuffix(f[6], "ms"), ".", "", 1), 10, 64)
	if statusErr != nil || sizeErr != nil || durationErr != nil {
		return a, false
	}
	id, reason := cutRequestID(strings.Join(f[8:], ""))
	host, path, _ := strings.Cut(f[2], "/")
	return Access{
		Client: strings.TrimPrefix(f[0], "-"), Method: f[1], Host: host, Path: "/" + path, Protocol: f[3], Status: status, Bytes: size,
		Milliseconds: float64(tenths) / 10, RequestID: id, Task: strings.TrimPrefix(f[7], "-"), Error: reason,
	}, true
}

// cutRequestID splits the end of an entry into the request's ID and the reason of a failure. Both may be absent.
func cutRequestID(end string) (id, reason string) {
	rest, hasID := strings.CutPrefix(end, "id=")
	if !hasID {
		return "", end
	}
	id, reason, _ = strings.Cut(rest, " ")
	return id, reason
}
