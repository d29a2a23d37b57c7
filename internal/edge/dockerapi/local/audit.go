package local

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// annotateEntry describes a request that enters a container for the audit log: the container's service, and the command,
// the path or the port.
func (a *API) annotateEntry(r *http.Request) {
	id := target(r)
	if exec := r.PathValue("id"); exec != "" {
		found, err := a.engine.ExecInspect(r.Context(), exec)
		if err != nil {
			return
		}
		id = found.ContainerID
	}
	if c, err := a.engine.Inspect(r.Context(), id); err == nil && c.Config != nil {
		authz.SetService(r.Context(), c.Config.Labels[model.ServiceNameLabel])
	}
	var exec container.ExecCreateRequest
	switch {
	case strings.HasSuffix(strings.TrimSuffix(r.URL.Path, "/"), "/archive"):
		authz.SetChange(r.Context(), "path: "+r.URL.Query().Get("path"))
	case strings.HasSuffix(strings.TrimSuffix(r.URL.Path, "/"), "/forward"):
		authz.SetChange(r.Context(), "port: "+r.URL.Query().Get("port"))
	case r.PathValue("name") != "" && r.Method == http.MethodPost && httpapi.PeekJSON(r, &exec) == nil && len(exec.Cmd) > 0:
		authz.SetChange(r.Context(), DescribeExec(&exec))
	}
}

// DescribeExec summarizes an exec, without its environment. The command is last, because a long one is cut off.
func DescribeExec(exec *container.ExecCreateRequest) string {
	text := "command:"
	for _, arg := range exec.Cmd {
		if quoted := strconv.Quote(arg); arg == "" || strings.Contains(arg, " ") || quoted != `"`+arg+`"` {
			arg = quoted
		}
		text += " " + arg
	}
	if exec.User != "" {
		text = fmt.Sprintf("user: %.64q; %s", exec.User, text)
	}
	if exec.Privileged {
		text = "privileged; " + text
	}
	return text
}

// describeContainer summarizes a new container: its image and its access to the host's files and devices.
func describeContainer(image string, host *container.HostConfig) string {
	parts := []string{"image: " + image}
	if host.Privileged {
		parts = append(parts, "privileged")
	}
	for _, bind := range host.Binds {
		parts = append(parts, "mount: "+bind)
	}
	for _, m := range host.Mounts {
		if m.Type != mount.TypeTmpfs {
			parts = append(parts, "mount: "+m.Source+":"+m.Target)
		}
	}
	return strings.Join(parts, "; ")
}
