// Package router is the daemon's side of the node's HTTPS router. The router is the unprivileged process skep-router
// (packages companion and proxy), which exists only while the swarm has routes and outlives the daemon.
//
// The daemon opens the ports, passes them to the process and keeps a copy, so connections wait in the kernel while a
// process is restarted. Both hold the full configuration, in memory only. A starting daemon finds the processes by
// their control sockets and recovers the ports and the configuration. If another program is installed, it starts a new
// process and retires the old one, which gets all updates until its connections have ended. The daemon also writes the
// access logs and exports the metrics that the processes report. On a manager, the processes pass it the sockets of
// the TLS connections for the web UI.
//
// The goroutine of Router.Run owns the processes and the ports; all methods of Router are safe for concurrent use.
// The managers decide which routes, tasks and certificates a node gets, and package dataplane provides the namespace.
package router
