package servicecmd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"

	"github.com/containerd/errdefs/pkg/errhttp"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// dialUpgrade posts a request that turns its connection into a stream. input is what the daemon sends on it.
func dialUpgrade(ctx context.Context, d *client.Client, path string, body any) (_ net.Conn, input io.Reader, _ error) {
	var data bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&data).Encode(body); err != nil {
			return nil, nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+client.DummyHost+path, &data)
	if err != nil {
		return nil, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "tcp")
	conn, err := d.Dialer()(ctx)
	if err != nil {
		return nil, nil, cmdutil.Unreachable(d, err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	buffered := bufio.NewReader(conn)
	err = req.Write(conn)
	if err == nil {
		err = readUpgrade(buffered, req)
	}
	if err != nil {
		_ = conn.Close() // it has carried no data
		return nil, nil, err
	}
	return conn, buffered, nil
}

// refusal is the error response of a daemon.
type refusal struct {
	Message string `json:"message"`
	status  int
}

func (r *refusal) Error() string { return r.Message }

// Unwrap returns the error of package errdefs for the status.
func (r *refusal) Unwrap() error { return errhttp.ToNative(r.status) }

// readUpgrade reads the response to a request for an upgrade, and returns an error unless that was granted.
func readUpgrade(from *bufio.Reader, req *http.Request) error {
	resp, err := http.ReadResponse(from, req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // an upgrade has no body
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	refused := &refusal{Message: resp.Status, status: resp.StatusCode}
	_ = json.NewDecoder(io.LimitReader(resp.Body, 1<<16)).Decode(refused) // otherwise the status is the message
	return refused
}
