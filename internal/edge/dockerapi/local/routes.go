package local

import (
	"slices"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// imageAdvice is for users who may not build, load or pull images.
const imageAdvice = "push the image to a registry, or ask an admin to build or load it"

// Routes returns the routes of this node's containers, images, volumes and plugins.
func (a *API) Routes() []httpapi.Route {
	routes := slices.Concat(a.containerRoutes(), a.imageRoutes(), a.volumeRoutes(), a.pluginRoutes())
	for i, route := range routes {
		if route.Scope == httpapi.OwnContainers && route.Audited() {
			routes[i].Annotate = a.annotateEntry
		}
	}
	return routes
}

func (a *API) containerRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /containers/json", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.listContainers},
		{
			Pattern: "POST /containers/create", Role: users.Admin,
			Summary: "created container", Advice: "`docker run` is for admins, so use `docker service create` or `skep deploy`",
			Handler: a.createContainer,
		},
		{Pattern: "POST /containers/prune", Role: users.Admin, Summary: "removed stopped containers", Handler: a.pruneContainers},
		{
			Pattern: "GET /containers/{name...}/archive", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Summary: "copied files from container", Handler: a.getArchive,
		},
		{
			Pattern: "HEAD /containers/{name...}/archive", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Summary: "inspected a file of container", Handler: a.statArchive,
		},
		{
			Pattern: "PUT /containers/{name...}/archive", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Summary: "copied files into container", Handler: a.putArchive,
		},
		{Pattern: "GET /containers/{name...}/changes", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.containerChanges},
		{Pattern: "GET /containers/{name...}/export", Role: users.Admin, Remote: true, Summary: "exported container", Handler: a.exportContainer},
		{Pattern: "GET /containers/{name...}/json", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.inspectContainer},
		{Pattern: "GET /containers/{name...}/logs", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.containerLogs},
		{Pattern: "GET /containers/{name...}/stats", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.containerStats},
		{Pattern: "GET /containers/{name...}/top", Role: users.Operator, Scope: httpapi.Filtered, Remote: true, Handler: a.containerTop},
		{
			Pattern: "GET /containers/{name...}/attach/ws", Role: users.Admin, Scope: httpapi.OwnContainers,
			Audit: httpapi.AuditSession, Summary: "attached to container", Handler: a.attachWebsocket,
		},
		{
			Pattern: "POST /containers/{name...}/attach", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditSession, Summary: "attached to container", Handler: a.attachContainer,
		},
		{
			Pattern: "POST /containers/{name...}/command", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditSession, Summary: "attached to the one-off command in container", Handler: a.attachCommand,
		},
		{
			Pattern: "POST /containers/{name...}/exec", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Summary: "created an exec in container", Advice: ExecAdvice, Handler: a.createExec,
		},
		{
			Pattern: "POST /containers/{name...}/forward", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditSession, Summary: "forwarded a connection to container", Advice: ExecAdvice, Handler: a.forwardPort,
		},
		{Pattern: "POST /containers/{name...}/kill", Role: users.Admin, Remote: true, Summary: "killed container", Handler: a.killContainer},
		{Pattern: "POST /containers/{name...}/pause", Role: users.Admin, Summary: "paused container", Handler: a.pauseContainer},
		{Pattern: "POST /containers/{name...}/unpause", Role: users.Admin, Summary: "unpaused container", Handler: a.unpauseContainer},
		{Pattern: "POST /containers/{name...}/rename", Role: users.Admin, Summary: "renamed container", Handler: a.renameContainer},
		{
			Pattern: "POST /containers/{name...}/resize", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditNothing, Handler: a.resizeContainer,
		},
		{Pattern: "POST /containers/{name...}/restart", Role: users.Admin, Summary: "restarted container", Handler: a.restartContainer},
		{Pattern: "POST /containers/{name...}/start", Role: users.Admin, Summary: "started container", Handler: a.startContainer},
		{Pattern: "POST /containers/{name...}/stop", Role: users.Admin, Summary: "stopped container", Handler: a.stopContainer},
		{Pattern: "POST /containers/{name...}/update", Role: users.Admin, Summary: "updated container", Handler: a.updateContainer},
		{Pattern: "POST /containers/{name...}/wait", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.waitContainer},
		{Pattern: "DELETE /containers/{name...}", Role: users.Admin, Summary: "removed container", Handler: a.removeContainer},
		{Pattern: "GET /exec/{id}/json", Role: users.Viewer, Scope: httpapi.Filtered, Remote: true, Handler: a.inspectExec},
		{
			Pattern: "POST /exec/{id}/start", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditSession, Summary: "started exec", Handler: a.startExec,
		},
		{
			Pattern: "POST /exec/{id}/resize", Role: users.Admin, Scope: httpapi.OwnContainers, Remote: true,
			Audit: httpapi.AuditNothing, Handler: a.resizeExec,
		},
		{Pattern: "POST /exec/{id}/kill", Role: users.Admin, Summary: "killed exec", Remote: true, Handler: a.killExec},
	}
}

func (a *API) imageRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /images/json", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.listImages},
		{Pattern: "GET /images/search", Role: users.Operator, Scope: httpapi.Filtered, Handler: a.searchImages},
		{Pattern: "GET /images/get", Role: users.Admin, Summary: "saved images", Handler: a.saveImages},
		{Pattern: "GET /images/{name...}/get", Role: users.Admin, Summary: "saved image", Handler: a.saveImages},
		{Pattern: "GET /images/{name...}/history", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.imageHistory},
		{Pattern: "GET /images/{name...}/json", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.inspectImage},
		{Pattern: "POST /commit", Role: users.Admin, Summary: "committed a container", Handler: a.commitContainer},
		{Pattern: "POST /images/create", Role: users.Admin, Summary: "pulled image", Advice: imageAdvice, Handler: a.pullImage},
		{Pattern: "POST /images/load", Role: users.Admin, Summary: "loaded images", Advice: imageAdvice, Handler: a.loadImages},
		{Pattern: "POST /images/prune", Role: users.Admin, Summary: "removed unused images", Handler: a.pruneImages},
		{Pattern: "POST /images/{name...}/push", Role: users.Admin, Summary: "pushed image", Handler: a.pushImage},
		{Pattern: "POST /images/{name...}/tag", Role: users.Admin, Summary: "tagged image", Handler: a.tagImage},
		{Pattern: "DELETE /images/{name...}", Role: users.Admin, Summary: "removed image", Handler: a.removeImage},
		{Pattern: "POST /auth", Role: users.Operator, Scope: httpapi.Filtered, Summary: "checked registry credentials", Handler: a.login},
		{Pattern: "POST /build", Role: users.Admin, Advice: imageAdvice, Summary: "built an image", Handler: a.buildHandler("/build")},
		{Pattern: "POST /build/cancel", Role: users.Admin, Handler: a.buildHandler("/build/cancel")},
		{Pattern: "POST /session", Role: users.Admin, Advice: imageAdvice, Handler: a.buildHandler("/session")},
		{Pattern: "POST /build/prune", Role: users.Admin, Summary: "removed the build cache", Handler: a.pruneBuilds},
		{Pattern: "POST /grpc", Role: users.Admin, Advice: imageAdvice, Handler: a.buildGRPC},
	}
}

func (a *API) volumeRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /volumes", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.listVolumes},
		{Pattern: "GET /volumes/{name...}", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.inspectVolume},
		{
			Pattern: "POST /volumes/create", Role: users.Admin,
			Advice: "a volume is created by the service that mounts it", Summary: "created volume", Handler: a.createVolume,
		},
		{Pattern: "POST /volumes/prune", Role: users.Admin, Summary: "removed unused volumes", Handler: a.pruneVolumes},
		{Pattern: "DELETE /volumes/{name...}", Role: users.Admin, Summary: "removed volume", Handler: a.removeVolume},
		{Pattern: "GET /system/df", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.diskUsage},
	}
}

// ExecAdvice is for operators of the whole swarm, whose scope would include the containers that admins started.
const ExecAdvice = "ask an admin; operators may exec only if they are limited to stacks"
