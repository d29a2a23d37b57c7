package routespec

import "github.com/skep-dev/skep/api"

// RouterLabel is the engine label of nodes that can run the HTTPS router and report the ports that images expose.
const RouterLabel = "skep.router"

// RouterService is the service ID of the router's endpoints in overlay networks. Network policies admit it by this ID.
const RouterService = "skep.router"

// ExposedPortLabel is the label in which the leader records the only TCP port that a task's image exposes, or 0.
const ExposedPortLabel = "skep.exposed-port"

// HasRouter reports whether a node can run the HTTPS router.
func HasRouter(d *api.NodeDescription) bool { return d.GetEngine().GetLabels()[RouterLabel] == "true" }
