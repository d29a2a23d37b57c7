package local

import (
	"net/http"

	"github.com/skep-dev/skep/internal/core/model"
)

// refuseForTask returns an error if the request's container belongs to a task. Only the node's agent starts such a
// container, and only once: started again, it would run beside the task's replacement, unknown to the swarm.
func (a *API) refuseForTask(r *http.Request, action string) error {
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil || c.Config == nil {
		return err
	}
	if _, task := c.Config.Labels[model.TaskLabel]; !task {
		return nil
	}
	service := c.Config.Labels[model.ServiceNameLabel]
	return model.Errorf(model.Conflict, "cannot %s container %s: it is a task of service %s, and could run beside its replacement. "+
		"To restart the service's tasks, run `skep restart %[3]s`",
		action, target(r), service)
}
