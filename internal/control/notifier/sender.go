package notifier

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/notify"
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

// Send delivers a message of a swarm.
func (s Sender) Send(ctx context.Context, t *skepv1.NotifyTarget, swarmID string, n *skepv1.Notification) error {
	header, body := notify.Render(t, swarmID, n)
	return s.request(ctx, http.MethodPost, t.GetUrl(), header, body)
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
	_ = resp.Body.Close() // only the status matters
	switch code := resp.StatusCode; code / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("the target responded with the redirect %d, which is not followed", code)
	default:
		return fmt.Errorf("the target responded with %d %s", code, http.StatusText(code))
	}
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
