package local

import (
	"io"
	"net/http"
	"strconv"

	"github.com/moby/moby/api/types"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// forwardPort joins the client's connection with one to a TCP port of a container.
func (a *API) forwardPort(w http.ResponseWriter, r *http.Request) error {
	typed := r.URL.Query().Get("port")
	port, err := strconv.ParseUint(typed, 10, 16)
	if err != nil || port == 0 {
		return model.Errorf(model.Invalid, "port %.20q is not a number from 1 to 65535", typed)
	}
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil {
		return err
	}
	server, err := a.engine.DialPort(r.Context(), c.ID, uint16(port))
	if err != nil {
		return err
	}
	defer server.Close() //nolint:errcheck // nothing is buffered
	client, err := httpapi.Hijack(w, r, types.MediaTypeRawStream)
	if err != nil {
		return err
	}
	defer client.Finish()
	go func() { // ends when either connection is closed
		_, err := io.Copy(server, client)
		if half, ok := server.(interface{ CloseWrite() error }); !ok || err != nil || half.CloseWrite() != nil {
			_ = server.Close() // ends the other direction
		}
	}()
	_, _ = io.Copy(client, server) // an error also ends the connection
	return nil
}
