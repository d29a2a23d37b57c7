package agent

import (
	"cmp"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// Describe builds a node description from the runtime's info. labels are the engine labels, which Describe may
// modify; generic are the generic resources configured for the node.
func Describe(
	info runtime.Info, hostname, version string, labels map[string]string, generic []*api.GenericResource, tls *api.NodeTLSInfo,
) *api.NodeDescription {
	var plugins []*api.PluginDescription
	for _, driver := range docker.LogDrivers() {
		plugins = append(plugins, &api.PluginDescription{Type: "Log", Name: driver})
	}
	for _, p := range info.Plugins {
		for _, t := range p.Types {
			kind := map[plugin.Type]string{plugin.VolumeDriver: "Volume", plugin.LogDriver: "Log"}[t]
			if kind != "" || t == plugin.SecretProvider || t == plugin.CSINode || t == plugin.CSIController {
				plugins = append(plugins, &api.PluginDescription{Type: cmp.Or(kind, string(t)), Name: p.Name})
			}
		}
	}
	if len(info.CDIDevices) > 0 {
		labels[containeropt.CDILabel] = strings.Join(info.CDIDevices, ",")
	}
	if info.LimitsStorage {
		labels[containeropt.StorageLabel] = "true"
	}
	if info.UserNamespaces {
		labels[containeropt.UserNSLabel] = "true"
	}
	if info.BootID != "" {
		labels[restartdelay.BootLabel] = info.BootID
	}
	return &api.NodeDescription{
		Hostname: hostname,
		Platform: &api.Platform{Architecture: info.Architecture, Os: "linux"},
		Resources: &api.Resources{
			NanoCpus: int64(info.NCPU) * 1e9, MemoryBytes: info.MemTotal, Generic: generic,
		},
		Engine: &api.EngineDescription{
			EngineVersion: version,
			Labels:        labels,
			Plugins: append(
				plugins,
				&api.PluginDescription{Type: "Network", Name: "bridge"},
				&api.PluginDescription{Type: "Network", Name: "host"},
				&api.PluginDescription{Type: "Network", Name: "ipvlan"},
				&api.PluginDescription{Type: "Network", Name: "macvlan"},
				&api.PluginDescription{Type: "Network", Name: "null"},
				&api.PluginDescription{Type: "Network", Name: model.SkepOverlay},
				&api.PluginDescription{Type: "Volume", Name: "local"},
				&api.PluginDescription{Type: "Volume", Name: imagespec.ImageVolumes},
				&api.PluginDescription{Type: "Volume", Name: imagespec.PluginRuntime},
			),
		},
		TlsInfo: tls,
	}
}
