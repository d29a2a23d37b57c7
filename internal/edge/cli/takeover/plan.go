package takeover

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
)

// Options configure a takeover.
type Options struct {
	// StopSource stops the tasks of the source's services before their volumes are copied.
	StopSource bool
	// Start starts the services' tasks on the target.
	Start bool
	// Live proceeds although containers of the source are running: volumes are copied while they are being written,
	// and services run on both sides. Both are marked as trials.
	Live bool
	// ReplaceVolumes copies volumes again although tasks of the target may have written to them, if they are not in use.
	ReplaceVolumes bool
	// Jobs includes jobs, which run when they are created.
	Jobs bool
	// AllImages also copies images that neither a service nor a container uses.
	AllImages bool
	// Nodes maps nodes of the source to their replacements on the target, by host name.
	Nodes map[string]string
	// Auth returns credentials for the registry of an image, encoded for the API, or "".
	Auth func(image string) (string, error)
	// Say reports completed steps to the user; Progress reports the current one.
	Say, Progress func(format string, values ...any)
}

// A State is the outcome for an object.
type State string

// States of steps.
const (
	Copy  State = "copy"
	There State = "there" // already exists; nothing is done
	Start State = "start"
	Stop  State = "stop"
	Waits State = "waits" // blocked; Why has the reason
	Left  State = "left"  // is not imported
	Yours State = "yours" // the user must do it
	// Unchecked marks what cannot be seen from this host. It blocks nothing.
	Unchecked State = "unchecked"
)

// A Step is what a takeover does with one object.
type Step struct {
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	State State  `json:"action"`
	Why   string `json:"why,omitempty"`
	// Command is the command for the user to run, for manual steps.
	Command string `json:"command,omitempty"`
	// Notable is set if a user should read Why even if the state is There.
	Notable bool `json:"-"`

	do func(context.Context) error
}

// A Move is a planned takeover.
type Move struct {
	Steps []Step
	// Suspended is set if it leaves services without tasks on the target, and Reversible if Back can undo a step.
	Suspended, Reversible bool

	from, to *Side
	o        Options
	copied   map[string]string    // image of the source to its name on the target, where that differs
	started  []string             // ids of the services on the target that were started
	copies   []*skepv1.NodeVolume // on all nodes of the target; only read if services are to stop or start
	silent   map[string]bool      // registries that did not respond

	unavailable  map[string]bool       // images that neither the source, the target nor a registry has
	paths        map[string][]string   // the target's nodes that have the source of a bind mount, if that is known
	dockerWrites map[string]bool       // the sources that a container of Docker can write to
	inspected    map[string]inspection // by volume
	helperImage  string
}

func newMove(from, to *Side, o Options) *Move {
	return &Move{
		from: from, to: to, o: o, copied: map[string]string{}, silent: map[string]bool{}, unavailable: map[string]bool{},
		paths: map[string][]string{}, dockerWrites: map[string]bool{}, inspected: map[string]inspection{},
	}
}

// New plans a takeover, and changes nothing.
func New(ctx context.Context, from, to *Side, o Options) (*Move, error) {
	if from.Manages() && !to.Manages() {
		if o.StopSource || o.Start {
			return nil, errors.New("this Skep node is not a manager, so it cannot start services: run the command on a manager, or name one with -H")
		}
		o.Say("this Skep node is not a manager, so only images and volumes are imported")
		from = from.machine()
	}
	m := newMove(from, to, o)
	if err := m.inspect(ctx); err != nil {
		return nil, err
	}
	m.networks()
	m.configs()
	m.secrets()
	m.labels()
	if err := m.images(ctx); err != nil {
		return nil, err
	}
	decisions := m.decisions()
	volumes := m.volumes(decisions)
	keep, anonymous := m.anonymousVolumes(ctx, decisions)
	// Services are down from their stop to their start, so everything else comes before or after.
	var last []Step
	if o.Start && !slices.ContainsFunc(decisions, func(f *decision) bool { return f.stop }) {
		last, volumes.others = volumes.others, nil
	}
	m.create(decisions)
	m.add(slices.Concat(volumes.others, volumes.bulk, keep)...)
	m.endTrials(decisions)
	m.stop(decisions)
	m.add(volumes.needed...)
	m.start(decisions)
	m.add(slices.Concat(last, anonymous, m.containers(), m.otherHosts())...)
	return m, nil
}

// inspect reads what a plan needs besides the two sides.
func (m *Move) inspect(ctx context.Context) (err error) {
	m.findPaths(ctx)
	hasFarVolumes := slices.ContainsFunc(m.from.services, func(s swarm.Service) bool { return len(m.farHosts(m.stopped(&s).hosts)) > 0 })
	if hasFarVolumes && (m.o.Start || m.o.StopSource) {
		m.copies, err = m.to.readCopies(ctx)
		if err != nil {
			return err
		}
	}
	if err := m.from.readDetails(ctx); err != nil {
		return err
	}
	return m.inspectVolumes(ctx)
}

func (m *Move) add(steps ...Step) { m.Steps = append(m.Steps, steps...) }

// coming reports whether the takeover will create an object.
func (m *Move) coming(kind, name string) bool {
	return slices.ContainsFunc(m.Steps, func(s Step) bool { return s.Kind == kind && s.Name == name && s.State == Copy })
}

// Run executes the plan in order. It stops at the first error without undoing completed steps, and a new takeover
// resumes from there. It returns the ids of the services that it started.
func (m *Move) Run(ctx context.Context) ([]string, error) {
	for i := range m.Steps {
		s := &m.Steps[i]
		if s.do == nil {
			continue
		}
		if err := s.do(ctx); err != nil {
			return m.started, fmt.Errorf("%s %s: %w", s.Kind, s.Name, err)
		}
	}
	return m.started, nil
}

func compareNames(a, b swarm.Annotations) int { return cmp.Compare(a.Name, b.Name) }

// vniOption holds the VNIs that Docker assigned to an overlay network; Skep allocates its own.
const vniOption = "com.docker.network.driver.overlay.vxlanid_list"

// networks plans the swarm-scoped networks. Local networks are left to the users who run containers on that host.
func (m *Move) networks() {
	list := slices.Clone(m.from.networks)
	slices.SortFunc(list, func(a, b network.Summary) int { return cmp.Compare(a.Name, b.Name) })
	for _, n := range list {
		if n.Scope != "swarm" || n.Ingress {
			continue
		}
		s := Step{Kind: "network", Name: n.Name, State: Copy}
		clash := m.overlap(n)
		switch {
		case m.to.network(n.Name) != nil:
			s.State = There
		case n.Driver != "overlay":
			s.State, s.Why = Left, "there is no network driver "+n.Driver+" here"
		case clash != "":
			s.State, s.Why = Waits, clash
		default:
			s.do = func(ctx context.Context) error { return m.makeNetwork(ctx, n) }
		}
		m.add(s)
	}
}

// overlap reports which network of the target overlaps n.
func (m *Move) overlap(n network.Summary) string {
	for _, mine := range subnets(n) {
		for _, o := range m.to.networks {
			if o.Scope != "swarm" {
				continue
			}
			if slices.ContainsFunc(subnets(o), mine.Overlaps) {
				return fmt.Sprintf("its subnet %s overlaps network %s here: remove that network, or recreate it with another --subnet", mine, o.Name)
			}
		}
	}
	return ""
}

func subnets(n network.Summary) (out []netip.Prefix) {
	for _, c := range n.IPAM.Config {
		if c.Subnet.IsValid() {
			out = append(out, c.Subnet)
		}
	}
	return out
}

func (m *Move) makeNetwork(ctx context.Context, n network.Summary) error {
	options := maps.Clone(n.Options)
	delete(options, vniOption)
	o := client.NetworkCreateOptions{
		Driver: n.Driver, Scope: n.Scope, Internal: n.Internal, Attachable: n.Attachable, Options: options, Labels: n.Labels,
		IPAM: &network.IPAM{Driver: n.IPAM.Driver, Options: n.IPAM.Options, Config: n.IPAM.Config},
	}
	if n.EnableIPv6 {
		o.EnableIPv6 = &n.EnableIPv6
	}
	if _, err := m.to.API.NetworkCreate(ctx, n.Name, o); err != nil {
		return err
	}
	m.o.Say("created network %s", n.Name)
	return nil
}

func (m *Move) configs() {
	for _, c := range m.from.configs {
		s := Step{Kind: "config", Name: c.Spec.Name, State: Copy}
		switch have := m.to.config(c.Spec.Name); {
		case have == nil:
			s.do = func(ctx context.Context) error {
				if _, err := m.to.API.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: c.Spec}); err != nil {
					return err
				}
				m.o.Say("created config %s", c.Spec.Name)
				return nil
			}
		case bytes.Equal(have.Spec.Data, c.Spec.Data):
			s.State = There
		default:
			s.State, s.Why = There, "with another content, which stays"
		}
		m.add(s)
	}
}

// labels plans the node labels, which constraints refer to.
func (m *Move) labels() {
	for _, n := range m.from.nodes {
		if len(n.Spec.Labels) == 0 {
			continue
		}
		s := Step{Kind: "labels of node", Name: n.Description.Hostname}
		here := m.nodeHere(n.Description.Hostname)
		if here == nil {
			s.State, s.Why = Waits, fmt.Sprintf("the node is not in this swarm: map it to one with --node %s=NODE", n.Description.Hostname)
			m.add(s)
			continue
		}
		missing := maps.Clone(n.Spec.Labels)
		maps.DeleteFunc(missing, func(k, _ string) bool { _, has := here.Spec.Labels[k]; return has })
		s.State = There
		if len(missing) > 0 {
			s.State, s.Why = Copy, "to node "+here.Description.Hostname
			s.do = func(ctx context.Context) error { return m.labelNode(ctx, here.ID, missing) }
		}
		m.add(s)
	}
}

func (m *Move) labelNode(ctx context.Context, id string, labels map[string]string) error {
	n, err := m.to.API.NodeInspect(ctx, id, client.NodeInspectOptions{})
	if err != nil {
		return err
	}
	spec := n.Node.Spec
	spec.Labels = maps.Clone(spec.Labels)
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}
	maps.Copy(spec.Labels, labels)
	if _, err := m.to.API.NodeUpdate(ctx, id, client.NodeUpdateOptions{Version: n.Node.Version, Spec: spec}); err != nil {
		return err
	}
	m.o.Say("labelled node %s: %s", n.Node.Description.Hostname, strings.Join(slices.Sorted(maps.Keys(labels)), ", "))
	return nil
}
