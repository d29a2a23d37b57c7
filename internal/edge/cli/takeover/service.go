package takeover

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// translate converts a service of the source for the target, with the task count that it has when not suspended.
// Problems explain why it cannot run there yet; notes describe what differs there.
func (m *Move) translate(s *swarm.Service) (spec swarm.ServiceSpec, problems, notes []string) {
	if err := clone(s.Spec, &spec); err != nil {
		return spec, []string{err.Error()}, nil
	}
	if err := wake(&spec); err != nil {
		return spec, []string{err.Error()}, nil
	}
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return spec, []string{"it is a plugin: install that on the machines"}, nil
	}
	t := &translation{m: m, idle: !wantsTasks(&spec) && !isJob(&spec)}
	t.networks(&spec)
	t.files(c)
	t.mounts(&spec)
	t.ports(&spec)
	t.ipv6(&spec)
	if p := spec.TaskTemplate.Placement; p != nil {
		for i, text := range p.Constraints {
			p.Constraints[i] = t.constraint(text)
		}
	}
	if l := spec.TaskTemplate.LogDriver; l != nil && l.Name != "" && !slices.Contains(m.to.Info.Plugins.Log, l.Name) &&
		!slices.Contains(m.to.Info.Plugins.Log, l.Name+":latest") {
		t.notes = append(t.notes, fmt.Sprintf("logs go to files of the node, as there is no log driver %s", l.Name))
		spec.TaskTemplate.LogDriver = nil
	}
	if advice := jobs.CronjobAdvice(spec.Labels); advice != "" {
		t.notes = append(t.notes, advice)
	}
	c.Image = m.imageHere(c.Image)
	return spec, t.problems, t.notes
}

// clone returns a deep copy of a value.
func clone(from, to any) error {
	data, err := json.Marshal(from)
	if err != nil {
		return fmt.Errorf("copy %T: %w", from, err)
	}
	if err := json.Unmarshal(data, to); err != nil {
		return fmt.Errorf("copy %T: %w", from, err)
	}
	return nil
}

// translation holds the state of one call to translate.
type translation struct {
	m               *Move
	problems, notes []string
	// idle is set if the service has no tasks, which need no node then.
	idle bool
}

func (t *translation) note(format string, values ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, values...))
}

func (t *translation) problem(format string, values ...any) {
	t.problems = append(t.problems, fmt.Sprintf(format, values...))
}

// networks refers to the service's networks by name, because their ids differ on the target.
func (t *translation) networks(spec *swarm.ServiceSpec) {
	for i := range spec.TaskTemplate.Networks {
		n := &spec.TaskTemplate.Networks[i]
		for _, known := range t.m.from.networks {
			if known.ID == n.Target {
				n.Target = known.Name
			}
		}
		if t.m.to.network(n.Target) == nil && !t.m.coming("network", n.Target) {
			t.problem("there is no network %s", n.Target)
		}
	}
}

// files maps secret and config references to the objects on the target.
func (t *translation) files(c *swarm.ContainerSpec) {
	for _, r := range c.Secrets {
		if have := t.m.to.secret(r.SecretName); have != nil {
			r.SecretID = have.ID
		} else if !t.m.coming("secret", r.SecretName) {
			t.problem("secret %s has no value yet", r.SecretName)
		}
	}
	for _, r := range c.Configs {
		if have := t.m.to.config(r.ConfigName); have != nil {
			r.ConfigID = have.ID
		} else if !t.m.coming("config", r.ConfigName) {
			t.problem("there is no config %s", r.ConfigName)
		}
	}
}

func (t *translation) mounts(spec *swarm.ServiceSpec) {
	list := spec.TaskTemplate.ContainerSpec.Mounts
	for i, o := range list {
		switch o.Type {
		case mount.TypeVolume:
			if o.VolumeOptions == nil || o.VolumeOptions.DriverConfig == nil {
				continue
			}
			if d := o.VolumeOptions.DriverConfig; d.Name != "" && d.Name != localDriver {
				t.problem("volume %s comes from the driver %s: mount it on the machines, and change the service to bind that directory",
					o.Source, d.Name)
			}
		case mount.TypeBind:
			socket, ok := strings.CutPrefix(t.m.to.Host, "unix://")
			if ok && hostpath.IsDockerSocket(o.Source) {
				setLabel(spec, labels.ImportSocket, socket)
				list[i].Source = socket
				t.notes = append(t.notes, "it talks to Skep instead of Docker, at "+socket)
				continue
			}
			if dir := hostpath.DockerDir(o.Source); dir != "" {
				t.notes = append(t.notes, fmt.Sprintf("%s is stale once Docker is stopped: rename it then, and the mount leads to Skep's data", dir))
				continue
			}
			t.bind(o)
		case mount.TypeTmpfs, mount.TypeImage:
		default:
			t.problem("mounts of type %s do not exist here", o.Type)
		}
	}
}

// constraint rewrites a constraint on nodes of the source to refer to nodes of the target.
func (t *translation) constraint(text string) string {
	operator := "=="
	key, value, ok := strings.Cut(text, operator)
	if !ok {
		operator = "!="
		key, value, ok = strings.Cut(text, operator)
		if !ok {
			return text
		}
	}
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	switch {
	case strings.EqualFold(key, "node.id"):
		value = t.m.from.hostname(value)
	case !strings.EqualFold(key, "node.hostname"):
		if operator == "==" {
			t.require(key, value)
		}
		return text
	}
	here := t.m.nodeHere(value)
	if here == nil {
		if operator == "==" {
			t.problem("it has to run on node %s, which is not in this swarm: map it to a node with --node %s=NODE", value, value)
		}
		return text
	}
	if strings.EqualFold(key, "node.id") {
		return key + operator + here.ID
	}
	return key + operator + here.Description.Hostname
}

// nodeHere returns the target node that replaces a source node: the one that the user specified, the one with the
// same name, or the only one if both swarms have a single node.
func (m *Move) nodeHere(hostname string) *swarm.Node {
	name, named := m.o.Nodes[hostname]
	if !named {
		name = hostname
	}
	if n := find(m.to.nodes, func(o swarm.Node) bool { return o.Description.Hostname == name || o.ID == name }); n != nil || named {
		return n
	}
	if len(m.to.nodes) == 1 && len(m.from.nodes) == 1 {
		return &m.to.nodes[0]
	}
	return nil
}

// imageHere returns the name of a service's image on the target. A copied image has lost its registry digest.
func (m *Move) imageHere(ref string) string {
	if m.copied[ref] == "" {
		return ref
	}
	return m.copied[ref]
}
