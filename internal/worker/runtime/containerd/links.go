package containerd

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// The local network has no DNS, so links there use /etc/hosts entries and environment variables.
// On other networks, a link is an alias private to the container, served by the DNS resolver.

// link refers to another container by an alias.
type link struct{ ID, Alias string }

// takeLinks moves the links of a new container from host to where they take effect: to the network that its mode names,
// or else to the list that it returns.
func (e *Engine) takeLinks(host *container.HostConfig, networks *wanted) ([]link, error) {
	texts := slices.Concat(host.Links, networks.bridgeLinks)
	host.Links = nil
	switch mode := host.NetworkMode; {
	case len(texts) == 0:
		return nil, nil
	case mode.IsHost():
		return nil, errHostLink()
	case mode.IsContainer():
		return nil, model.Errorf(model.Invalid, "conflicting options: container type network can't be used with links. This would result in undefined behavior")
	case !docker.BuiltinNetwork(string(mode)) && len(networks.overlays) > 0:
		i := max(0, slices.IndexFunc(networks.overlays, func(o runtime.OverlayRequest) bool { return o.Name == string(mode) }))
		if o := &networks.overlays[i]; len(o.Links) == 0 { // Docker's client sends them twice
			o.Links = texts
			return nil, checkLinks(texts)
		}
		return nil, nil
	}
	var out []link
	for _, text := range texts {
		name, alias, err := docker.ParseLink(text)
		if err != nil {
			return nil, err
		}
		to, err := e.linkable(name)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(out, func(l link) bool { return l.Alias == alias }) {
			out = append(out, link{to, alias})
		}
	}
	return out, nil
}

func errHostLink() error {
	return model.Errorf(model.Invalid, "conflicting options: host type networking can't be used with links. This would result in undefined behavior")
}

// linkable returns the id of the container whose network a link to name leads to.
func (e *Engine) linkable(name string) (string, error) {
	for ref := name; ; {
		c, err := e.find(ref)
		if err != nil {
			return "", model.Errorf(model.Invalid, "could not get container for %s: %w", name, err)
		}
		switch mode := e.view(c).Host.NetworkMode; {
		case mode.IsHost():
			return "", errHostLink()
		case mode.IsContainer():
			ref = mode.ConnectedContainer()
		default:
			return c.id, nil
		}
	}
}

// checkLinks rejects malformed endpoint links.
func checkLinks(texts []string) error {
	for _, text := range texts {
		if _, _, err := docker.ParseLink(text); err != nil {
			return err
		}
	}
	return nil
}

// linked is the target container of a link.
type linked struct {
	saved

	alias string
}

// linkedTo returns the link targets of a container that still exist.
func (e *Engine) linkedTo(s *saved) []linked {
	if len(s.Links) == 0 {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []linked
	for _, l := range s.Links {
		if c := e.containers[l.ID]; c != nil {
			out = append(out, linked{c.saved, l.Alias})
		}
	}
	return out
}

// address returns the container's IP address on the local network, or "" if it has none.
func (l *linked) address() string {
	if ep := l.Sandbox.Endpoint; isRunning(l.saved) && ep != nil && ep.IPAddress.IsValid() {
		return ep.IPAddress.String()
	}
	return ""
}

// awaitedLinks returns an error unless all link targets are running on the local network.
func (e *Engine) awaitedLinks(s *saved) error {
	for _, l := range e.linkedTo(s) {
		switch {
		case !isRunning(l.saved):
			return model.Errorf(model.Conflict, "Cannot link to a non running container: /%s AS /%s/%s", l.Name, s.Name, l.alias)
		case l.address() == "" || !onBridge(&l.saved):
			return model.Errorf(model.Conflict, "Cannot link to /%s, as it does not belong to the default network", l.Name)
		}
	}
	return nil
}

// linkHosts are the lines of /etc/hosts for a container's links.
func (e *Engine) linkHosts(s *saved) string {
	var b strings.Builder
	for _, l := range e.linkedTo(s) {
		if at := l.address(); at != "" {
			fmt.Fprintf(&b, "%s\t%s\n", at, strings.Join(slices.Compact([]string{l.alias, l.Config.Hostname, l.Name}), " "))
		}
	}
	return b.String()
}

// linkedConfig returns a container's configuration with the variables of its links, unless it sets them itself.
func (e *Engine) linkedConfig(s *saved) *container.Config {
	var env []string
	for _, l := range e.linkedTo(s) {
		if at := l.address(); at != "" {
			env = append(env, docker.LinkEnvironment(s.Name, l.alias, at, l.Config)...)
		}
	}
	if len(env) == 0 {
		return s.Config
	}
	cfg := *s.Config
	cfg.Env = docker.MergeEnv(env, s.Config.Env)
	return &cfg
}

// tellLinked rewrites /etc/hosts in the running containers that link to id, whose address has changed.
func (e *Engine) tellLinked(id string) {
	e.mu.Lock()
	var whose []*record
	for _, c := range e.containers {
		if c.running() && slices.ContainsFunc(c.Links, func(l link) bool { return l.ID == id }) {
			whose = append(whose, c)
		}
	}
	e.mu.Unlock()
	for _, c := range whose {
		e.background(func(ctx context.Context) {
			if c.acquire(ctx) != nil {
				return
			}
			defer c.release()
			if s := e.view(c); isRunning(s) {
				if err := e.writeNetFiles(&s); err != nil {
					e.log.LogAttrs(ctx, slog.LevelWarn, "container does not learn the new address of a linked one", slog.String("container_id", c.id), slog.Any("error", err))
				}
			}
		})
	}
}

// shownLinks are the links of a container as inspect has them: "/db:/web/alias". Callers hold mu.
func (e *Engine) shownLinks(s *saved) []string {
	var out []string
	for _, l := range s.Links {
		if c := e.containers[l.ID]; c != nil {
			out = append(out, "/"+c.Name+":/"+s.Name+"/"+l.Alias)
		}
	}
	return out
}

// behindLink returns the container with the link "PARENT/ALIAS" and the id of the one behind it; nil if there is no such
// link. Callers hold mu.
func (e *Engine) behindLink(ref string) (*record, string) {
	name, alias, ok := strings.Cut(strings.TrimPrefix(ref, "/"), "/")
	if !ok || !e.index.HasName(name) {
		return nil, ""
	}
	id, err := e.index.Resolve(name)
	if err != nil || e.containers[id] == nil {
		return nil, ""
	}
	c := e.containers[id]
	if i := slices.IndexFunc(c.Links, func(l link) bool { return l.Alias == alias }); i >= 0 {
		return c, c.Links[i].ID
	}
	return nil, ""
}

// Unlink implements runtime.Connector.
func (e *Engine) Unlink(ctx context.Context, ref string) error {
	e.mu.Lock()
	c, _ := e.behindLink(ref)
	e.mu.Unlock()
	if c == nil {
		return model.Errorf(model.NotFound, "no link %s: want CONTAINER/ALIAS, as in web/db", ref)
	}
	if err := c.acquire(ctx); err != nil {
		return err
	}
	defer c.release()
	alias := ref[strings.LastIndex(ref, "/")+1:]
	if err := e.change(c, func(s *saved) {
		s.Links = slices.DeleteFunc(slices.Clone(s.Links), func(l link) bool { return l.Alias == alias })
	}); err != nil {
		return err
	}
	if s := e.view(c); isRunning(s) {
		return e.writeNetFiles(&s)
	}
	return nil
}
