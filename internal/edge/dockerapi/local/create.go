package local

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// createRequest is a container create request, including the legacy field of clients before API 1.44.
type createRequest struct {
	container.CreateRequest
	// MacAddress is that of the container in the network of its mode.
	MacAddress network.HardwareAddr
}

func (a *API) createContainer(w http.ResponseWriter, r *http.Request) error {
	var req *createRequest
	if err := httpapi.ReadOptionalJSON(w, r, &req); err != nil {
		return err
	}
	if req == nil {
		return model.Errorf(model.Invalid, "invalid JSON: EOF")
	}
	if req.Config == nil || req.Image == "" {
		return model.Errorf(model.Invalid, "config cannot be empty in order to create a container")
	}
	if req.HostConfig == nil {
		req.HostConfig = new(container.HostConfig)
	}
	authz.SetChange(r.Context(), describeContainer(req.Image, req.HostConfig))
	if n := req.NetworkingConfig; n != nil && len(n.EndpointsConfig) > 1 && httpapi.RequestVersion(r).Before(44) {
		return model.Errorf(model.Invalid, "Container cannot be created with multiple network endpoints: %s",
			strings.Join(slices.Sorted(maps.Keys(n.EndpointsConfig)), ", "))
	}
	if httpapi.RequestVersion(r).Before(40) && req.HostConfig.IpcMode.IsEmpty() { // the default in those API versions
		req.HostConfig.IpcMode = container.IPCModeShareable
	}
	digest, err := a.signedDigest(r.Context(), req.Image)
	if err != nil {
		return err
	}
	mounted := map[string]string{}
	for _, m := range req.HostConfig.Mounts {
		if m.Type != mount.TypeImage || m.Source == "" {
			continue
		}
		mounted[m.Source], err = a.signedDigest(r.Context(), m.Source)
		if err != nil {
			return err
		}
	}
	notes, err := a.admit(r.Context(), r.URL.Query().Get("name"), req)
	if err != nil {
		return err
	}
	id, warnings, err := a.engine.Create(r.Context(), runtime.CreateOptions{
		Digest: digest, Mounted: mounted, Name: r.URL.Query().Get("name"), Platform: r.URL.Query().Get("platform"),
		Config: req.Config, HostConfig: req.HostConfig, Networking: req.networking(),
		OnlyTop: httpapi.RequestVersion(r).Before(44), // as older clients expect
	})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusCreated,
		container.CreateResponse{ID: id, Warnings: append(append([]string{}, warnings...), notes...)})
}

// signedDigest returns the digest that an image must have because it needs a signature, "" for any.
func (a *API) signedDigest(ctx context.Context, image string) (string, error) {
	if a.cfg.Trust == nil {
		return "", nil
	}
	return a.cfg.Trust.Check(ctx, image)
}

// networking returns the network settings of the request, or nil if it has none.
func (c *createRequest) networking() *network.NetworkingConfig {
	out := &network.NetworkingConfig{EndpointsConfig: map[string]*network.EndpointSettings{}}
	if c.NetworkingConfig != nil {
		for name, ep := range c.NetworkingConfig.EndpointsConfig {
			out.EndpointsConfig[name] = chosen(ep)
		}
	}
	if mode := c.HostConfig.NetworkMode; len(c.MacAddress) > 0 && !mode.IsHost() && !mode.IsNone() && !mode.IsContainer() {
		name := string(mode)
		if name == "" || name == "default" {
			name = "bridge"
		}
		if out.EndpointsConfig[name] == nil {
			out.EndpointsConfig[name] = new(network.EndpointSettings)
		}
		if ep := out.EndpointsConfig[name]; len(ep.MacAddress) == 0 {
			ep.MacAddress = c.MacAddress
		}
	}
	if len(out.EndpointsConfig) == 0 {
		return nil
	}
	return out
}
