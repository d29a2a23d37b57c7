package apisocket_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/worker/apisocket"
)

// closedForWrites is a connection whose other end no longer reads.
type closedForWrites struct{ net.Conn }

func (closedForWrites) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

func TestRefusalBeforeTheBodyIsRead(t *testing.T) {
	dial := apisocket.Dial(func(context.Context) (net.Conn, error) {
		ours, leader := net.Pipe()
		time.AfterFunc(200*time.Millisecond, func() {
			_, _ = io.WriteString(leader, "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
			leader.Close()
		})
		return closedForWrites{ours}, nil
	})
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://leader/build", strings.NewReader("context"))
	response, err := dial.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	if response.Body.Close(); response.StatusCode != http.StatusForbidden {
		t.Errorf("got %s", response.Status)
	}
}
