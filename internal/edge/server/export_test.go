package server

import (
	"net/http"

	"github.com/skep-dev/skep/internal/edge/cluster"
)

// PublicHandler returns the handler of the web UI's name, without its listener.
func (s *Server) PublicHandler(manager cluster.Manager, next http.Handler) http.Handler {
	s.browsers.manager = manager
	return s.browsers.public(next)
}
