package dataplane

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// configuration is a template for node-local networks (`docker network create --config-only`), not a network itself.
type configuration struct {
	ID      string
	Created time.Time
	Request network.CreateRequest
}

// checkConfiguration refuses what Docker refuses of configurations and of networks that are made from one.
func checkConfiguration(req *network.CreateRequest) error {
	from := req.ConfigFrom != nil && req.ConfigFrom.Network != ""
	switch ipam := req.IPAM; {
	case req.ConfigOnly && (req.Ingress || req.Internal || req.Attachable || req.Scope != ""):
		return model.Errorf(model.Denied, "configuration network can only contain network specific fields. Network operator fields like [ ingress | internal | attachable | scope ] are not supported.")
	case req.ConfigOnly && from:
		return model.Errorf(model.Denied, "a configuration network cannot depend on another configuration network")
	case from && (req.EnableIPv4 != nil && !*req.EnableIPv4 || req.EnableIPv6 != nil && *req.EnableIPv6 || len(req.Labels) > 0 ||
		ipam != nil && (ipam.Driver != "" && ipam.Driver != "default" || len(ipam.Options)+len(ipam.Config) > 0)):
		return model.Errorf(model.Denied, "user-specified configurations are not supported if the network depends on a configuration network")
	case from && len(req.Options) > 0:
		return model.Errorf(model.Denied, "network driver options are not supported if the network depends on a configuration network")
	}
	return nil
}

// configure gives a request the settings of the configuration that it names. Callers hold mu.
func (d *Dataplane) configure(req *network.CreateRequest) error {
	if req.ConfigFrom == nil || req.ConfigFrom.Network == "" {
		return nil
	}
	c := d.configurationOf(req.ConfigFrom.Network)
	if c == nil {
		return model.Errorf(model.NotFound, "configuration network %q does not exist", req.ConfigFrom.Network)
	}
	req.ConfigFrom = &network.ConfigReference{Network: c.Request.Name}
	req.EnableIPv4, req.EnableIPv6, req.IPAM = c.Request.EnableIPv4, c.Request.EnableIPv6, c.Request.IPAM
	req.Labels, req.Options = maps.Clone(c.Request.Labels), maps.Clone(c.Request.Options)
	return nil
}

// configurationOf returns the configuration with the given name or id, or nil. Callers hold mu.
func (d *Dataplane) configurationOf(ref string) *configuration {
	if c := d.configurations[ref]; c != nil {
		return c
	}
	for _, c := range d.configurations {
		if c.Request.Name == ref {
			return c
		}
	}
	return nil
}

// createConfiguration stores a configuration that has passed the checks for networks. Callers hold mu.
func (d *Dataplane) createConfiguration(id string, req network.CreateRequest) (string, error) {
	c := &configuration{ID: id, Created: time.Now().UTC(), Request: req}
	d.configurations[c.ID] = c
	if err := d.saveConfigurations(); err != nil {
		delete(d.configurations, c.ID)
		return "", err
	}
	return c.ID, nil
}

// removeConfiguration deletes a configuration unless a network uses it. Callers hold mu.
func (d *Dataplane) removeConfiguration(c *configuration) error {
	for _, b := range d.bridges {
		if b.From == c.Request.Name {
			return model.Errorf(model.Denied, "configuration network %q is in use", c.Request.Name)
		}
	}
	delete(d.configurations, c.ID)
	if err := d.saveConfigurations(); err != nil {
		d.configurations[c.ID] = c
		return err
	}
	return nil
}

// describe returns the configuration as Docker's API shows configuration-only networks.
func (c *configuration) describe() network.Network {
	n := network.Network{
		Name: c.Request.Name, ID: c.ID, Created: c.Created, Scope: "local", Driver: "null", ConfigOnly: true,
		EnableIPv4: c.Request.EnableIPv4 == nil || *c.Request.EnableIPv4, EnableIPv6: c.Request.EnableIPv6 != nil && *c.Request.EnableIPv6,
		IPAM: network.IPAM{Driver: "default"}, Labels: maps.Clone(c.Request.Labels), Options: maps.Clone(c.Request.Options),
	}
	if c.Request.IPAM != nil {
		n.IPAM.Config = slices.Clone(c.Request.IPAM.Config)
	}
	if n.Labels == nil {
		n.Labels = map[string]string{}
	}
	if n.Options == nil {
		n.Options = map[string]string{}
	}
	return n
}

// refuseConfigurations returns an error if a container tries to join a configuration-only network. Callers hold mu.
func (d *Dataplane) refuseConfigurations(overlays []runtime.OverlayRequest) error {
	for _, o := range overlays {
		if d.configurationOf(o.Name) != nil || d.configurationOf(o.NetworkID) != nil {
			return model.Errorf(model.Denied, "cannot create endpoint on configuration-only network")
		}
	}
	return nil
}

func (d *Dataplane) configurationsPath() string { return d.lasting.path + ".configurations" }

// saveConfigurations writes the configurations to disk. Callers hold mu.
func (d *Dataplane) saveConfigurations() error {
	data, err := json.Marshal(d.configurations)
	if err != nil {
		return fmt.Errorf("write configurations of networks: %w", err)
	}
	return atomicfile.Write(d.configurationsPath(), data, 0o600)
}

// loadConfigurations reads the configurations from disk. Callers hold mu.
func (d *Dataplane) loadConfigurations() error {
	d.configurations = map[string]*configuration{}
	if _, err := d.read(d.configurationsPath(), &d.configurations); err != nil {
		return err
	}
	if d.configurations == nil { // the file said null
		d.configurations = map[string]*configuration{}
	}
	maps.DeleteFunc(d.configurations, func(_ string, c *configuration) bool { return c == nil })
	return nil
}
