package plugin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	contentType = "application/vnd.docker.plugins.v1.2+json"
	// shortTimeout bounds the handshake and requests for secrets.
	shortTimeout = 5 * time.Second
	// maxAnswer is the maximum response size, which a long list of volumes needs.
	maxAnswer = 16 << 20
)

// refusalError is a failure that the plugin itself reported.
type refusalError struct{ text string }

func (e *refusalError) Error() string { return e.text }

// Refused reports whether the plugin responded with err. After any other error, the outcome of a call is unknown.
func Refused(err error) bool {
	_, ok := errors.AsType[*refusalError](err)
	return ok
}

// Ping checks that the plugin accepts connections.
func (p Plugin) Ping(ctx context.Context) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", p.Socket)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Call calls a method and decodes the response into answer, which may be nil. The error is Unavailable if the plugin
// cannot be reached or does not respond within timeout.
func (p Plugin) Call(ctx context.Context, timeout time.Duration, method string, request, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := p.post(ctx, method, request, answer); err != nil {
		return fmt.Errorf("call %s of plugin %q: %w", method, p.Name, err)
	}
	return nil
}

func (p Plugin) post(ctx context.Context, method string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	target := url.URL{Scheme: "http", Host: "plugin", Path: "/" + method}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Accept", contentType)
	req.Header.Set("Content-Type", contentType)
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", p.Socket)
		},
	}
	resp, err := transport.RoundTrip(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return model.Errorf(model.Unavailable, "the plugin does not respond")
	}
	if err != nil {
		return model.Wrap(model.Unavailable, err, "connect")
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	return decode(resp, answer)
}

// decode decodes a plugin's response into answer, or returns the error that it reports.
func decode(resp *http.Response, answer any) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return model.Wrap(model.Unavailable, err, "read the response")
	}
	if len(data) > maxAnswer {
		return model.Errorf(model.Internal, "the response has more than %d bytes", maxAnswer)
	}
	var fault struct{ Err string }
	_ = json.Unmarshal(data, &fault) // the status decides if there is no Err
	switch {
	case fault.Err != "":
		return &refusalError{fault.Err}
	case resp.StatusCode != http.StatusOK:
		return &refusalError{resp.Status}
	case answer != nil && json.Unmarshal(data, answer) != nil:
		// The response may contain a secret, so omit the decoding error.
		return model.Errorf(model.Internal, "the response is not the expected JSON")
	}
	return nil
}
