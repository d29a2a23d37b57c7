package dockerapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	goruntime "runtime"
	"strings"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/engineversion"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// twoManagers is Docker's text.
const twoManagers = "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n" +
	"         no fault tolerance, and poses a high risk to lose control over the cluster.\n" +
	"         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the\n" +
	"         Swarm for fault-tolerance."

func (a *API) info(w http.ResponseWriter, r *http.Request) error {
	facts := a.daemon.Facts()
	info := &system.Info{
		ID: facts.ID, Name: facts.Name, DockerRootDir: facts.RootDir, Labels: facts.Labels, Debug: facts.Debug,
		ServerVersion: engineversion.Of(facts.Version), GenericResources: facts.GenericResources, ExperimentalBuild: a.config.Experimental,
		OSType: "linux", NCPU: goruntime.NumCPU(), NGoroutines: goruntime.NumGoroutine(), SystemTime: time.Now().Format(time.RFC3339Nano),
		LoggingDriver: docker.DefaultLogDriver, IndexServerAddress: "https://index.docker.io/v1/",
		Plugins: system.PluginsInfo{
			Volume: []string{"local"}, Network: []string{"bridge", "host", "null"}, Log: docker.LogDrivers(),
		},
		RegistryConfig: registryConfig(facts.Registries), Warnings: append([]string{}, facts.Warnings...), CDISpecDirs: []string{},
	}
	info.HTTPProxy, info.HTTPSProxy, info.NoProxy = facts.Registries.HTTPProxy, facts.Registries.HTTPSProxy, facts.Registries.NoProxy
	if info.Labels == nil {
		info.Labels = []string{}
	}
	if a.local != nil {
		if err := a.local.Info(r.Context(), info); err != nil {
			return err
		}
	}
	info.Swarm = a.swarmInfo(r.Context())
	info.Warnings = append(info.Warnings, info.Swarm.Warnings...)
	return writeInfo(w, info, httpapi.RequestVersion(r))
}

// registryConfig returns the registry settings. Loopback registries and those configured as
// insecure may be used without TLS.
func registryConfig(r Registries) *registry.ServiceConfig {
	c := &registry.ServiceConfig{
		InsecureRegistryCIDRs: []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("127.0.0.0/8")},
		IndexConfigs: map[string]*registry.IndexInfo{
			"docker.io": {Name: "docker.io", Mirrors: []string{}, Secure: true, Official: true},
		},
	}
	hub := c.IndexConfigs["docker.io"]
	for _, m := range r.Mirrors {
		hub.Mirrors = append(hub.Mirrors, strings.TrimSuffix(m, "/")+"/") // as Docker shows them
	}
	c.Mirrors = hub.Mirrors
	for _, r := range r.Insecure {
		if network, err := netip.ParsePrefix(r); err == nil {
			c.InsecureRegistryCIDRs = append(c.InsecureRegistryCIDRs, network)
			continue
		}
		c.IndexConfigs[r] = &registry.IndexInfo{Name: r, Mirrors: []string{}}
	}
	return c
}

// swarmInfo is the local status and, on a manager with a leader, the cluster's.
func (a *API) swarmInfo(ctx context.Context) swarm.Info {
	info := a.swarm.Status()
	if !info.ControlAvailable {
		return info
	}
	// Keep the node's own error, which explains why it has no leader.
	if err := a.clusterInfo(ctx, &info); err != nil && info.Error == "" {
		info.Error = err.Error()
	}
	return info
}

// clusterInfo adds what the managers know of the swarm.
func (a *API) clusterInfo(ctx context.Context, info *swarm.Info) error {
	ctx, cancel := context.WithTimeout(ctx, infoTimeout)
	defer cancel()
	c, err := cluster.Control(a.manager)
	if err != nil {
		return err
	}
	cluster, err := cluster.Object(ctx, c)
	if err != nil {
		return err
	}
	nodes, err := c.ListNodes(ctx, new(api.ListNodesRequest))
	if err != nil {
		return err
	}
	info.Cluster = new(convert.DockerSwarm(cluster).ClusterInfo)
	info.Nodes = len(nodes.GetNodes())
	for _, n := range nodes.GetNodes() {
		if n.GetManagerStatus() != nil {
			info.Managers++
		}
	}
	if warning := nodespec.UnusedTicks(cluster); warning != "" {
		info.Warnings = append(info.Warnings, warning)
	}
	if info.Managers == 2 {
		info.Warnings = append(info.Warnings, twoManagers)
	}
	return nil
}

// writeInfo adds what clients of older versions look for.
func writeInfo(w http.ResponseWriter, info *system.Info, v httpapi.Version) error {
	if !v.Before(50) {
		return httpapi.WriteJSON(w, http.StatusOK, info)
	}
	data, err := json.Marshal(info)
	if err != nil {
		return fmt.Errorf("encode info: %w", err)
	}
	var members map[string]any
	if err := json.Unmarshal(data, &members); err != nil {
		return fmt.Errorf("encode info: %w", err)
	}
	delete(members, "DiscoveredDevices")
	members["BridgeNfIptables"], members["BridgeNfIp6tables"] = false, false
	if v.Before(49) {
		delete(members, "FirewallBackend")
		for _, key := range []string{"ContainerdCommit", "RuncCommit", "InitCommit"} {
			if commit, ok := members[key].(map[string]any); ok {
				commit["Expected"] = commit["ID"]
			}
		}
	}
	if registry, ok := members["RegistryConfig"].(map[string]any); ok && v.Before(47) {
		registry["AllowNondistributableArtifactsCIDRs"], registry["AllowNondistributableArtifactsHostnames"] = nil, nil
	}
	if v.Before(46) {
		delete(members, "Containerd")
	}
	return httpapi.WriteJSON(w, http.StatusOK, members)
}

func (a *API) version(w http.ResponseWriter, r *http.Request) error {
	facts := a.daemon.Facts()
	info := new(system.Info)
	if a.local != nil {
		if err := a.local.Info(r.Context(), info); err != nil {
			return err
		}
	}
	out := system.VersionResponse{
		Platform: system.PlatformInfo{Name: "Skep"}, Version: engineversion.Of(facts.Version),
		APIVersion: httpapi.MaxVersion, MinAPIVersion: httpapi.MinVersion, Os: "linux", Arch: goruntime.GOARCH,
		GitCommit: facts.Commit, GoVersion: goruntime.Version(), KernelVersion: kernelVersion(info), BuildTime: facts.BuildTime,
		Experimental: a.config.Experimental,
	}
	out.Components = []system.ComponentVersion{{
		Name: "Engine", Version: out.Version,
		Details: map[string]string{
			"ApiVersion": out.APIVersion, "Arch": out.Arch, "BuildTime": out.BuildTime, "Experimental": fmt.Sprint(a.config.Experimental),
			"GitCommit": out.GitCommit, "GoVersion": out.GoVersion, "KernelVersion": out.KernelVersion,
			"MinAPIVersion": out.MinAPIVersion, "Os": out.Os,
		},
	}}
	if a.local != nil {
		out.Components = append(out.Components, a.local.Components(r.Context())...)
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

func kernelVersion(info *system.Info) string {
	if info.KernelVersion != "" {
		return info.KernelVersion
	}
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return "" // not Linux, or no /proc
	}
	return string(release[:max(len(release)-1, 0)])
}
