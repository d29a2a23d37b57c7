package dockerapi

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// maxVolumeRequest bounds the body of a request about a slot's volumes.
const maxVolumeRequest = 4 << 10

// routeSlotVolumes adds the endpoints for the placement of slot volumes.
func (a *API) routeSlotVolumes() {
	a.router.Handle("GET", "/skep/v1/volumes", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.SlotVolumes, func(ctx context.Context, c skepv1.VolumesClient) (proto.Message, error) {
			return c.ListSlotVolumes(ctx, &skepv1.ListSlotVolumesRequest{Service: r.URL.Query().Get("service")})
		})
	})
	a.router.Handle("POST", "/skep/v1/volumes/assign", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.AssignVolumesRequest)
		if err := readMessage(w, r, maxVolumeRequest, req); err != nil {
			return err
		}
		setObject(r, req.GetSelector().GetService())
		return answer(w, r, a.manager.SlotVolumes, func(ctx context.Context, c skepv1.VolumesClient) (proto.Message, error) {
			return c.AssignVolumes(ctx, req)
		})
	})
	a.router.Handle("POST", "/skep/v1/volumes/release", a.changeSlots(func(ctx context.Context, c skepv1.VolumesClient, req *skepv1.SlotSelector) (proto.Message, error) {
		return c.ReleaseVolumes(ctx, req)
	}))
	a.router.Handle("POST", "/skep/v1/volumes/dismiss", a.changeSlots(func(ctx context.Context, c skepv1.VolumesClient, req *skepv1.SlotSelector) (proto.Message, error) {
		return c.DismissVolumes(ctx, req)
	}))
}

// changeSlots returns the handler of a request whose body selects slots.
func (a *API) changeSlots(call func(context.Context, skepv1.VolumesClient, *skepv1.SlotSelector) (proto.Message, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.SlotSelector)
		if err := readMessage(w, r, maxVolumeRequest, req); err != nil {
			return err
		}
		setObject(r, req.GetService())
		return answer(w, r, a.manager.SlotVolumes, func(ctx context.Context, c skepv1.VolumesClient) (proto.Message, error) {
			return call(ctx, c, req)
		})
	}
}
