package csinode

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/plugin"
)

// Where Docker has managed plugins stage and publish volumes.
const (
	pluginStaged    = "/data/staged"
	pluginPublished = "/data/published"
)

// FollowPlugins registers the managed plugins among a node's running plugins that are CSI drivers, and drops those that
// are no longer listed.
func (n *Node) FollowPlugins(ctx context.Context, running []*api.PluginDescription) {
	var endpoints []Endpoint
	for _, listed := range running {
		kind := plugin.Type(listed.GetType())
		if kind != plugin.CSINode && kind != plugin.CSIController {
			continue
		}
		e, err := n.pluginEndpoint(ctx, listed.GetName(), kind)
		if err != nil {
			n.cfg.Log.Warn("CSI plugin not usable", slog.String("driver", listed.GetName()), slog.Any("error", err))
		} else if !slices.Contains(endpoints, e) {
			endpoints = append(endpoints, e)
		}
	}
	n.mu.Lock()
	same := slices.Equal(n.plugins, endpoints)
	n.mu.Unlock()
	if !same {
		n.change(func() { n.plugins = endpoints })
	}
}

func (n *Node) pluginEndpoint(ctx context.Context, name string, kind plugin.Type) (Endpoint, error) {
	p, err := n.cfg.Plugins.Lookup(ctx, name, kind)
	if err != nil {
		return Endpoint{}, err
	}
	staged, stagedErr := p.HostPath(pluginStaged)
	published, publishedErr := p.HostPath(pluginPublished)
	return Endpoint{
		Name: p.Name, Socket: p.Socket, Node: p.Implements(plugin.CSINode), Controller: p.Implements(plugin.CSIController),
		Staged: Dir{staged, pluginStaged}, Published: Dir{published, pluginPublished},
	}, cmp.Or(stagedErr, publishedErr)
}

// registerPlugins makes registered match the plugins of FollowPlugins. Callers hold mu.
func (n *Node) registerPlugins(ctx context.Context, group *sync.WaitGroup, registered map[Endpoint]context.CancelFunc) {
	for e, cancel := range registered {
		if !slices.Contains(n.plugins, e) {
			cancel()
			delete(registered, e)
		}
	}
	for _, e := range n.plugins {
		if registered[e] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		registered[e] = cancel
		logged := ""
		group.Go(func() {
			n.Register(ctx, e, func(err error) {
				if err != nil && err.Error() != logged {
					logged = err.Error()
					n.cfg.Log.Warn("CSI plugin is not ready, trying again", slog.String("driver", e.Name), slog.Any("error", err))
				}
			})
		})
	}
}
