// Package plugins installs and runs a node's managed plugins, as `docker plugin` does.
//
// A plugin is a directory below Config.Dir with its record, its files and its propagated mount. An enabled plugin is a
// container that the OCI runtime runs without containerd, so it outlives both the daemon and containerd. A Manager is
// safe for concurrent use. Operations on one plugin are serialized, and never delay those on another or a lookup. The
// plugins' protocols are left to package platform/plugin.
//
// Files: manager.go holds the records; lifecycle.go enables, disables and removes; process.go and spec.go run the
// container; install.go creates, installs and upgrades; registry.go pulls and pushes; settings.go applies settings and
// computes privileges; deploy.go does all that for the services of a swarm.
package plugins
