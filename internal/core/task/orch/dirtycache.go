package orch

import "github.com/skep-dev/skep/api"

// DirtyCache is Dirty for a caller that asks about many tasks of one snapshot, most of which share a spec. The zero value
// is empty.
type DirtyCache struct {
	revisions revisions
	service   *api.Service
	results   map[*api.Task]bool // for service
}

// Dirty is like the function Dirty. It is fastest if the calls for a service follow each other.
func (c *DirtyCache) Dirty(s *api.Service, t *api.Task, n *api.Node) bool {
	if c.service != s {
		c.service = s
		clear(c.results)
	}
	dirty, known := c.results[t]
	if known {
		return dirty
	}
	if c.results == nil {
		c.results = map[*api.Task]bool{}
	}
	c.results[t] = c.revisions.dirty(s, t, n)
	return c.results[t]
}
