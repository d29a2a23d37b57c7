// Package proxy is the HTTPS reverse proxy that runs in skep-router. It accepts connections on the listeners that it is
// given, selects a route by host and path, applies the route's guards, and forwards each request to a task.
// docs/understand/router.md states its rules and limits.
//
// Requests read an immutable table that Update replaces, so a change does not affect established connections. State
// that must survive a change, such as pooled connections and counters, belongs to one pool per service ID and one task
// per task ID. All methods of Proxy are safe for concurrent use.
//
// The package opens no ports or files and does not obtain certificates. To keep the program small, it must not import
// gRPC, protobuf or Prometheus.
package proxy
