package orch

import "slices"

// This file holds a rollout back until the nodes route to its tasks. That is never a failure, and View.Routed bounds the
// wait.

// awaitsRouting reports whether a task serves, and some node may not route to it yet.
func (w *work) awaitsRouting(i *item) bool { return w.Routed != nil && i.live() && !w.Routed(i.Task) }

// allRouted reports whether the nodes route to all tasks of the service that serve.
func (w *work) allRouted() bool { return !slices.ContainsFunc(w.tasks, w.awaitsRouting) }
