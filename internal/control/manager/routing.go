package manager

import "github.com/skep-dev/skep/api"

// checkRouted is orch.View.Routed. It remembers the tasks that a decision waits for.
func (c *services) checkRouted(t *api.Task) bool {
	routed := c.routed(t)
	if !routed {
		c.unrouted[t.GetId()] = t.GetServiceId()
	}
	return routed
}

// resumeRouted queues the services whose tasks no longer wait for nodes to route to them.
func (c *services) resumeRouted() {
	s := c.cursor.Snapshot()
	for taskID, serviceID := range c.unrouted {
		if c.routed(s.Task(taskID)) {
			delete(c.unrouted, taskID)
			c.dirtyServices.push(serviceID)
		}
	}
}
