package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

const (
	prefix = "/skep/v1"
	// maxResponse bounds a response that is read into memory, in bytes.
	maxResponse = 64 << 20
)

// Daemon opens connections to a daemon. Docker's client implements it.
type Daemon interface {
	// Dialer returns a function that opens a connection, including TLS or SSH.
	Dialer() func(context.Context) (net.Conn, error)
	// DaemonHost returns the daemon's address, for error messages.
	DaemonHost() string
}

// Client calls one daemon. It is safe for concurrent use.
type Client struct {
	host string
	http *http.Client
	// checksVersion is set if the daemon must not be older than this package for requests that change something.
	checksVersion bool
}

// New returns a client of a daemon. It needs no closing: each call uses its own connection, except over SSH,
// where a connection is slow to open and is kept for some seconds. A daemon of an earlier release serves only the calls
// that work during an upgrade; the others fail with [ErrNotSupported].
func New(d Daemon) *Client {
	dial := d.Dialer()
	c := NewWithTransport(d.DaemonHost(), &http.Transport{
		DisableKeepAlives: !strings.HasPrefix(d.DaemonHost(), "ssh://"),
		IdleConnTimeout:   5 * time.Second,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
	})
	c.checksVersion = true
	return c
}

// NewWithTransport returns a client that sends its requests through transport, which must ignore the host of their URLs.
// host names the daemon in error messages.
func NewWithTransport(host string, transport http.RoundTripper) *Client {
	return &Client{host: host, http: &http.Client{Transport: transport}}
}

// request is one call of an endpoint.
type request struct {
	method string
	// path follows /skep/v1 and is not escaped.
	path  string
	query url.Values
	// body is nil, an io.Reader of raw bytes, a protobuf message, or a value for encoding/json.
	body any
}

func get(path string, query url.Values) request {
	return request{method: http.MethodGet, path: path, query: query}
}

func post(path string, query url.Values, body any) request {
	return request{method: http.MethodPost, path: path, query: query, body: body}
}

func del(path string, query url.Values) request {
	return request{method: http.MethodDelete, path: path, query: query}
}

// params returns the query of the given names and values, without those that have their zero value.
func params(values map[string]any) url.Values {
	query := url.Values{}
	for name, value := range values {
		switch v := value.(type) {
		case []string:
			query[name] = v
		default:
			if v != "" && v != false && v != 0 && v != uint64(0) {
				query.Set(name, fmt.Sprint(v))
			}
		}
	}
	return query
}

// call sends a request and decodes its response. Fields that a newer daemon adds are ignored.
func call[Response any](ctx context.Context, c *Client, r request) (*Response, error) {
	body, err := c.open(ctx, r)
	if err != nil {
		return nil, err
	}
	defer body.Close() //nolint:errcheck // only read
	response := new(Response)
	data, err := io.ReadAll(io.LimitReader(body, maxResponse))
	if err == nil {
		err = decode(data, response)
	}
	if err != nil {
		return nil, fmt.Errorf("read the response of %s: %w", prefix+r.path, err)
	}
	return response, nil
}

// callList is call for an endpoint that responds with an array.
func callList[Item any](ctx context.Context, c *Client, r request) ([]Item, error) {
	list, err := call[[]Item](ctx, c, r)
	if err != nil {
		return nil, err
	}
	return *list, nil
}

// stream yields the JSON values of a response. An error is the last value; what names the call if the connection is lost.
func stream[Item any](ctx context.Context, c *Client, r request, what string) iter.Seq2[*Item, error] {
	return func(yield func(*Item, error) bool) {
		body, err := c.open(ctx, r)
		if err != nil {
			yield(new(Item), err)
			return
		}
		defer body.Close() //nolint:errcheck // only read
		for values := json.NewDecoder(body); ; {
			item := new(Item)
			err := decodeNext(values, item)
			if err != nil && !errors.Is(err, io.EOF) {
				yield(new(Item), fmt.Errorf("%s: the connection to the manager was lost: %w", what, err))
			}
			if err != nil || !yield(item, nil) {
				return
			}
		}
	}
}

func decodeNext(values *json.Decoder, into any) error {
	if _, ok := into.(proto.Message); !ok {
		return values.Decode(into)
	}
	var data json.RawMessage
	if err := values.Decode(&data); err != nil {
		return err
	}
	return decode(data, into)
}

// open sends a request and returns the body of a successful response, which the caller closes.
func (c *Client) open(ctx context.Context, r request) (io.ReadCloser, error) {
	u, err := url.Parse("http://skep" + c.prefixOf(r) + r.path)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w", prefix+r.path, err)
	}
	u.RawQuery = r.query.Encode()
	body, contentType, err := encode(r.body)
	if err != nil {
		return nil, fmt.Errorf("encode the request for %s: %w", u.Path, err)
	}
	req, err := http.NewRequestWithContext(ctx, r.method, u.String(), body)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w", u.Path, err)
	}
	req.Header.Set("User-Agent", UserAgent)
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	if resp.StatusCode == http.StatusServiceUnavailable { // the next connection may go to another manager
		defer c.http.CloseIdleConnections()
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	return nil, c.errorOf(resp, r)
}

func encode(body any) (content io.Reader, contentType string, err error) {
	var data []byte
	switch body := body.(type) {
	case nil:
		return http.NoBody, "", nil
	case io.Reader:
		return body, "application/octet-stream", nil
	case proto.Message:
		data, err = protojson.MarshalOptions{UseProtoNames: true}.Marshal(body)
	default:
		data, err = json.Marshal(body)
	}
	return bytes.NewReader(data), "application/json", err
}

func decode(data []byte, into any) error {
	if m, ok := into.(proto.Message); ok {
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, m)
	}
	return json.Unmarshal(data, into)
}

// Marshal returns a response in the JSON form that the API uses for it.
func Marshal(response any) ([]byte, error) {
	if m, ok := response.(proto.Message); ok {
		return protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(m)
	}
	return json.Marshal(response)
}
