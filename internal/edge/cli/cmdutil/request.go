package cmdutil

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
)

// Request is a call of the Skep API. A client method without arguments is one, as in (*client.Client).ListLimits.
type Request[Response any] func(*skepclient.Client, context.Context) (Response, error)

// With makes a request of a client method and its argument.
func With[Arg, Response any](method func(*skepclient.Client, context.Context, Arg) (Response, error), arg Arg) Request[Response] {
	return func(c *skepclient.Client, ctx context.Context) (Response, error) { return method(c, ctx, arg) }
}

// Send sends a request to a daemon, and adds advice to a connection error.
func Send[Response any](ctx context.Context, d *client.Client, r Request[Response]) (Response, error) {
	response, err := r(skepclient.New(d), ctx)
	return response, Unreachable(d, err)
}

// Call sends a request to the selected daemon, which must be a manager.
func Call[Response any](ctx context.Context, a *App, r Request[Response]) (response Response, err error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return response, err
	}
	return Send(ctx, d, r)
}

// Show sends a request to the selected daemon, which must be a manager, and prints the response: as JSON with --json,
// otherwise with text.
func Show[Response any](ctx context.Context, a *App, r Request[Response], text func(Response) error) error {
	if _, err := a.Manager(ctx); err != nil {
		return err
	}
	return ShowFromNode(ctx, a, r, text)
}

// ShowFromNode is like show, for an endpoint that every node serves.
func ShowFromNode[Response any](ctx context.Context, a *App, r Request[Response], text func(Response) error) error {
	d, err := a.Connect()
	if err != nil {
		return err
	}
	response, err := Send(ctx, d, r)
	if err != nil {
		return err
	}
	return a.PrintResponse(response, func() error { return text(response) })
}

// PrintResponse prints a response of the Skep API as JSON with --json. Otherwise it calls text, unless that is nil.
func (a *App) PrintResponse(response any, text func() error) error {
	if !a.JSON {
		if text == nil {
			return nil
		}
		return text()
	}
	data, err := skepclient.Marshal(response)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return a.PrintJSON(json.RawMessage(data))
}
