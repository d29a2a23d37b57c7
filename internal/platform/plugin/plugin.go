// Package plugin is a client for Docker's out-of-process plugin protocol: JSON over HTTP on a Unix socket.
//
// A Finder finds a plugin by name among a node's managed plugins and in the directories of legacy plugins, and a Plugin
// calls its methods. The package keeps no state or connections, so both are safe for concurrent use. It does not start
// or install plugins.
package plugin

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	continuity "github.com/containerd/continuity/fs"
)

// Type is an interface that a plugin implements: "volumedriver" for docker.volumedriver/1.0.
type Type string

// The interfaces that Skep uses. The protocol of the CSI types is gRPC.
const (
	VolumeDriver   Type = "volumedriver"
	LogDriver      Type = "logdriver"
	SecretProvider Type = "secretprovider"
	CSIController  Type = "csicontroller"
	CSINode        Type = "csinode"
)

// Plugin is a plugin that can be called. Its paths stay the same when it restarts.
type Plugin struct {
	// Name has a tag if the plugin is managed: vendor/name:latest.
	Name string
	// Socket is the host path of its socket.
	Socket string
	// Types are the interfaces that it implements. For a legacy plugin, Finder.Find leaves them nil.
	Types []Type
	// Root is the host path of a managed plugin's root file system, and empty for a legacy plugin.
	Root string
	// PropagatedMount is the directory in a managed plugin whose mounts reach the host, and PropagatedDir is where the
	// host sees it. Both are empty if it has none.
	PropagatedMount, PropagatedDir string
}

// Implements reports whether t is among the plugin's types.
func (p Plugin) Implements(t Type) bool { return slices.Contains(p.Types, t) }

// HostPath returns where the host sees a path of the plugin. Symbolic links are resolved within the plugin.
func (p Plugin) HostPath(path string) (string, error) {
	if !filepath.IsAbs(path) {
		return "", fmt.Errorf("plugin %s: path %q is not absolute", p.Name, path)
	}
	path = filepath.Clean(path)
	if p.Root == "" {
		return path, nil
	}
	if rest, ok := strings.CutPrefix(path+"/", p.PropagatedMount+"/"); ok && p.PropagatedMount != "" {
		return continuity.RootPath(p.PropagatedDir, rest)
	}
	return continuity.RootPath(p.Root, path)
}

// SameName reports whether two names mean the same plugin. The tag "latest" is optional.
func SameName(a, b string) bool {
	return strings.TrimSuffix(a, ":latest") == strings.TrimSuffix(b, ":latest")
}
