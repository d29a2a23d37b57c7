package dockerapi

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// maxConsentRequest bounds the body of a request to change consents.
const maxConsentRequest = 4 << 10

// routeConsents adds the endpoints for consents, which allow services host access beyond what Docker's swarm offers.
func (a *API) routeConsents() {
	a.router.Handle("GET", "/skep/v1/consents", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Consents, func(ctx context.Context, c skepv1.ConsentsClient) (proto.Message, error) {
			return c.ListConsents(ctx, new(skepv1.ListConsentsRequest))
		})
	})
	a.router.Handle("POST", "/skep/v1/consents", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.ChangeConsentsRequest)
		if err := readMessage(w, r, maxConsentRequest, req); err != nil {
			return err
		}
		return answer(w, r, a.manager.Consents, func(ctx context.Context, c skepv1.ConsentsClient) (proto.Message, error) {
			return c.ChangeConsents(ctx, req)
		})
	})
}
