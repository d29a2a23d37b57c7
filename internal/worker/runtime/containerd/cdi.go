package containerd

import (
	"errors"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// CDIDirs returns the directories that hold this host's Container Device Interface (CDI) specs.
func CDIDirs() []string { return []string{"/etc/cdi", "/var/run/cdi"} }

// describedDevices rereads the CDI specs on every call: they are few and small, and most hosts have none.
func (e *Engine) describedDevices() (*cdi.Cache, error) {
	dirs := e.cfg.CDIDirs
	if dirs == nil {
		dirs = CDIDirs()
	}
	return cdi.NewCache(cdi.WithSpecDirs(dirs...), cdi.WithAutoRefresh(false))
}

// cdiDevices returns the sorted names of the CDI devices. An unreadable spec is skipped; its error is reported
// when a container requests one of its devices.
func (e *Engine) cdiDevices() []string {
	described, err := e.describedDevices()
	if err != nil {
		return nil
	}
	return described.ListDevices()
}

// addRequested gives a container the devices that it asked for by --gpus or by their CDI names.
func (e *Engine) addRequested(spec *specs.Spec, requests []container.DeviceRequest) error {
	if len(requests) == 0 {
		return nil
	}
	described, err := e.describedDevices()
	if err != nil {
		return model.Wrap(model.Internal, err, "read the devices of this machine")
	}
	var names []string
	for _, r := range requests {
		chosen, err := chooseDevices(r, described.ListDevices())
		if err != nil {
			return err
		}
		names = append(names, chosen...)
	}
	missing, err := described.InjectDevices(spec, names...)
	if len(missing) > 0 {
		var broken []error
		for _, errs := range described.GetErrors() {
			broken = append(broken, errs...)
		}
		return model.Wrap(model.Invalid,
			errors.Join(append([]error{errors.New("no file in " + strings.Join(described.GetSpecDirectories(), " or ") + " describes them")},
				broken...)...),
			"CDI device injection failed: unresolvable CDI devices "+strings.Join(missing, ", "))
	}
	return model.Wrap(model.Invalid, err, "CDI device injection failed")
}

// chooseDevices returns the CDI devices that a request means.
func chooseDevices(r container.DeviceRequest, have []string) ([]string, error) {
	if r.Driver == "cdi" ||
		len(r.DeviceIDs) > 0 && !slices.ContainsFunc(r.DeviceIDs, func(id string) bool { return !containeropt.IsCDI(id) }) {
		return r.DeviceIDs, nil
	}
	gpu := r.Driver == "nvidia" || r.Driver == "amd" ||
		slices.ContainsFunc(r.Capabilities, func(all []string) bool { return slices.Contains(all, "gpu") })
	if gpu {
		wanted := &containeropt.GPUs{Vendor: r.Driver, Count: r.Count, IDs: r.DeviceIDs}
		if wanted.Count == 0 && len(wanted.IDs) == 0 {
			return nil, nil // --gpus 0
		}
		if chosen, ok := wanted.Choose(have); ok {
			return chosen, nil
		}
	}
	groups := make([]string, len(r.Capabilities))
	for i, all := range r.Capabilities {
		groups[i] = "[" + strings.Join(all, " ") + "]"
	}
	why := "only GPUs and CDI devices can be requested"
	if gpu {
		why = "this machine describes no such GPU by CDI; for NVIDIA's, `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml` does"
	}
	return nil, model.Errorf(model.Invalid, "could not select device driver %q with capabilities: [%s]: %s", r.Driver,
		strings.Join(groups, " "), why)
}
