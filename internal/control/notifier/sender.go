package notifier

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/notify"
)

// requestTimeout bounds one attempt.
const requestTimeout = 10 * time.Second

// Sender makes the requests to targets. Its errors contain no part of a URL. It is safe for concurrent use.
type Sender struct {
	// Transport is nil for a direct connection, or one through the proxy in the daemon's environment.
	Transport http.RoundTripper
}

// NewMessage returns a message with one item that is not queued.
func NewMessage(item *skepv1.NotificationItem, now time.Time) *skepv1.Notification {
	return &skepv1.Notification{Id: newID(), Time: timestamppb.New(now), Items: []*skepv1.NotificationItem{item}}
}

func newID() string { return strings.ToLower(rand.Text()) }

// statusError is a response with a status of failure.
type statusError int

func (e statusError) Error() string {
	return fmt.Sprintf("the target responded with %d %s", int(e), http.StatusText(int(e)))
}

// rejected reports whether a target has refused a message for its content, so that sending it again would not help.
func rejected(err error) bool {
	status, _ := errors.AsType[statusError](err)
	return status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge || status == http.StatusUnprocessableEntity
}

// Send delivers a message of a swarm. It tries shorter forms of one that the target rejects.
func (s Sender) Send(ctx context.Context, t *skepv1.NotifyTarget, swarmID string, n *skepv1.Notification) (err error) {
	var sent []byte
	for _, limit := range notify.Limits(t.GetFormat()) {
		header, body := notify.Render(t, swarmID, notify.Shorten(t, n, limit))
		if bytes.Equal(body, sent) {
			continue
		}
		sent, err = body, s.request(ctx, http.MethodPost, t.GetUrl(), header, body)
		if !rejected(err) {
			break
		}
	}
	return err
}

// Beat requests the heartbeat URL of a target.
func (s Sender) Beat(ctx context.Context, t *skepv1.NotifyTarget) error {
	return s.request(ctx, http.MethodGet, t.GetHeartbeatUrl(), nil, nil)
}

func (s Sender) request(ctx context.Context, method, address string, header map[string]string, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return errors.New("the URL is invalid")
	}
	req.Close = true // requests are rare, so no connection is kept
	req.Header.Set("User-Agent", "skep")
	for key, value := range header {
		req.Header.Set(key, value)
	}
	client := http.Client{
		Transport: s.Transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if err != nil {
		return withoutURL(err, req.URL.Hostname())
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	switch code := resp.StatusCode; code / 100 {
	case 2:
		return checkAccepted(resp)
	case 3:
		return fmt.Errorf("the target responded with the redirect %d, which is not followed", code)
	default:
		return statusError(code)
	}
}

// checkAccepted fails if the body contradicts the status, as that of healthchecks.io does for an unknown check.
func checkAccepted(resp *http.Response) error {
	const unknown = "OK (not found)"
	start, _ := io.ReadAll(io.LimitReader(resp.Body, int64(len(unknown)))) // if it breaks off, the status decides
	if string(start) == unknown {
		return fmt.Errorf("the target responded with %q: its URL is mistyped, or its check was deleted", unknown)
	}
	return nil
}

// withoutURL describes a failed request by its cause alone. Even the host name may be a secret.
func withoutURL(err error, host string) error {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New("the host name of the target cannot be resolved")
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the target did not respond within %s", requestTimeout)
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		err = failed.Err
	} else if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	return fmt.Errorf("%.200s", strings.ReplaceAll(err.Error(), host, "HOST"))
}
