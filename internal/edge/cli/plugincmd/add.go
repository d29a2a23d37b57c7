package plugincmd

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// rollout holds the flags that add and upgrade share.
type rollout struct {
	yes, detach, withAuth bool
	timeout               time.Duration

	auth string // set by resolve
}

func (o *rollout) flags(c *cobra.Command) {
	c.Flags().BoolVarP(&o.yes, "yes", "y", false, "grant the plugin's privileges without asking")
	c.Flags().BoolVar(&o.withAuth, "with-registry-auth", false, "send the docker client's registry credentials to the swarm")
	c.Flags().BoolVarP(&o.detach, "detach", "d", false, "do not wait for the nodes")
	c.Flags().DurationVar(&o.timeout, "timeout", 10*time.Minute, "give up waiting after this time")
}

// resolve sets the reference of a plugin, pinned to its digest, and its privileges. It asks before it changes these.
func (o *rollout) resolve(ctx context.Context, a *cmdutil.App, d *client.Client, p *swarm.RuntimeSpec, remote string) error {
	named, err := reference.ParseNormalizedNamed(remote)
	if err != nil {
		return fmt.Errorf("read plugin reference %q: %w", remote, err)
	}
	p.Remote = reference.FamiliarString(reference.TagNameOnly(named))
	if o.withAuth {
		o.auth, err = deploy.RegistryAuth(p.Remote)
		if err != nil {
			return err
		}
	}
	if _, pinned := named.(reference.Digested); !pinned {
		found, err := d.DistributionInspect(ctx, p.Remote, client.DistributionInspectOptions{EncodedRegistryAuth: o.auth})
		if err != nil {
			return fmt.Errorf("find plugin %s: %w", p.Remote, err)
		}
		p.Remote += "@" + found.Descriptor.Digest.String()
	}
	needed, err := privileges(ctx, d, p.Remote, o.auth)
	if err != nil {
		return fmt.Errorf("read the privileges of plugin %s: %w", remote, err)
	}
	granted := p.Privileges
	p.Privileges = nil
	for _, one := range needed {
		p.Privileges = append(p.Privileges, new(swarm.RuntimePrivilege(one)))
	}
	if len(needed) == 0 || reflect.DeepEqual(granted, p.Privileges) {
		return nil
	}
	a.Infof("Plugin %s needs these privileges on every node:", remote)
	for _, one := range needed {
		a.Infof("  %s: %s", one.Name, strings.Join(one.Value, ", "))
	}
	return a.Confirm(o.yes)
}

// wait prints a service's warnings and waits until its plugin runs on all nodes.
func (o *rollout) wait(ctx context.Context, a *cmdutil.App, d *client.Client, id string, warnings []string) error {
	for _, warning := range warnings {
		_, _ = fmt.Fprintln(a.Err, warning) // there is no other place to report to
	}
	if o.detach {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	return deploy.Wait(ctx, d, []string{id}, a.Live().Show)
}

// withSettings returns env with settings added or replaced.
func withSettings(env, settings []string) ([]string, error) {
	for _, setting := range settings {
		name, _, ok := strings.Cut(setting, "=")
		if !ok || name == "" {
			return nil, fmt.Errorf("setting %q is not of the form NAME=VALUE", setting)
		}
		env = append(slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, name+"=") }), setting)
	}
	return env, nil
}

// notInNames matches what the name of a service cannot contain.
var notInNames = regexp.MustCompile(`[^a-zA-Z0-9]+`)

// serviceName returns the name of the service for a plugin.
func serviceName(plugin string) string {
	const prefix, longest = "plugin-", 63
	name := notInNames.ReplaceAllString(strings.TrimSuffix(plugin, ":latest"), "-")
	return prefix + strings.Trim(name[max(0, len(prefix)+len(name)-longest):], "-")
}

func addCommand(a *cmdutil.App) *cobra.Command {
	var o rollout
	var alias string
	var constraints []string
	c := &cobra.Command{
		Use:   "add REFERENCE [NAME=VALUE...]",
		Short: "Install a plugin on all nodes",
		Long: `Install and enable a plugin on all nodes, and on those that join later. The command shows the privileges
that the plugin needs and asks for them. It pins the plugin's digest, and uses the swarm's registry
logins and signature rules. Settings are those of docker plugin set; other names become environment
variables of the plugin.`,
		Example: `  skep plugin add grafana/loki-docker-driver:3.2.1 --alias loki
  skep plugin add rclone/docker-volume-rclone:amd64 --alias rclone args=--allow-other --constraint node.role==worker`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			name, err := imagespec.PluginName(cmp.Or(alias, given[0]))
			if err != nil {
				return err
			}
			p := &swarm.RuntimeSpec{Name: name}
			p.Env, err = withSettings(nil, given[1:])
			if err != nil {
				return err
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			if _, err := find(c.Context(), d, name); err == nil {
				return fmt.Errorf("the swarm has plugin %s already: use `skep plugin upgrade`, or another --alias", name)
			}
			if err := o.resolve(c.Context(), a, d, p, given[0]); err != nil {
				return err
			}
			made, err := d.ServiceCreate(c.Context(), client.ServiceCreateOptions{EncodedRegistryAuth: o.auth, Spec: swarm.ServiceSpec{
				Annotations:  swarm.Annotations{Name: serviceName(name)},
				TaskTemplate: swarm.TaskSpec{Runtime: swarm.RuntimePlugin, PluginSpec: p, Placement: &swarm.Placement{Constraints: constraints}},
				Mode:         swarm.ServiceMode{Global: new(swarm.GlobalService)},
				UpdateConfig: &swarm.UpdateConfig{Parallelism: 1, FailureAction: swarm.UpdateFailureActionRollback},
			}})
			if err != nil {
				return fmt.Errorf("add plugin %s: %w", name, err)
			}
			return o.wait(c.Context(), a, d, made.ID, made.Warnings)
		},
	}
	c.Flags().StringVar(&alias, "alias", "", "name of the plugin on the nodes, which services use as their driver (default: the reference)")
	c.Flags().StringArrayVar(&constraints, "constraint", nil, "install only on nodes that match, as for services (repeatable)")
	o.flags(c)
	return c
}

func upgradeCommand(a *cmdutil.App) *cobra.Command {
	var o rollout
	c := &cobra.Command{
		Use:   "upgrade PLUGIN [REFERENCE] [NAME=VALUE...]",
		Short: "Change the version or the settings of a plugin, node by node",
		Long: `Change the version or the settings of a plugin, one node at a time. Without a reference or settings, the
plugin's tag is resolved again. A node waits while it has volumes of the plugin mounted, because FUSE
mounts end with their plugin: drain that node to continue. If the plugin fails on a node, all nodes
roll it back to the previous version.`,
		Example: `  skep plugin upgrade loki grafana/loki-docker-driver:3.3.0
  skep plugin upgrade rclone RCLONE_VERBOSE=1`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			s, err := find(c.Context(), d, given[0])
			if err != nil {
				return err
			}
			p, settings, remote := s.Spec.TaskTemplate.PluginSpec, given[1:], ""
			p.Name = nameOf(s) // it would otherwise follow the reference
			switch {
			case len(settings) == 0:
				remote, _, _ = strings.Cut(p.Remote, "@")
			case !strings.Contains(settings[0], "="):
				remote, settings = settings[0], settings[1:]
			}
			p.Env, err = withSettings(p.Env, settings)
			if err != nil {
				return err
			}
			if remote != "" {
				if err := o.resolve(c.Context(), a, d, p, remote); err != nil {
					return err
				}
			}
			update := client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec, EncodedRegistryAuth: o.auth}
			done, err := d.ServiceUpdate(c.Context(), s.ID, update)
			if err != nil {
				return fmt.Errorf("upgrade plugin %s: %w", p.Name, err)
			}
			return o.wait(c.Context(), a, d, s.ID, done.Warnings)
		},
	}
	o.flags(c)
	return c
}
