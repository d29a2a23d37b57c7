package teams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

type edit = func(*api.ServiceSpec)

// command is something that a user does.
type command struct {
	// kind is for counting, and text for the log.
	kind, text string
	// adds is set if it asks for a port or for addresses, which another team may have claimed earlier.
	adds bool
	run  func() error
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func pickKey[T any](r *rand.Rand, m map[string]T) string {
	return pick(r, slices.Sorted(maps.Keys(m))...)
}

func withImage(image string) edit {
	return fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = image })
}

func withReplicas(n uint64) edit {
	return func(s *api.ServiceSpec) {
		if r := s.GetReplicated(); r != nil {
			r.Replicas = n
		}
	}
}

func withMount(kind api.Mount_Type, source string) edit {
	return fixture.WithContainer(func(c *api.ContainerSpec) { c.Mounts = []*api.Mount{{Type: kind, Source: source, Target: "/m"}} })
}

func (s *swarm) withSecret(name string) edit {
	return fixture.WithContainer(func(c *api.ContainerSpec) {
		file := &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}
		c.Secrets = []*api.SecretReference{{SecretId: s.id(model.Secrets, name), SecretName: name, Target: file}}
	})
}

func (s *swarm) withNetwork(name string, aliases ...string) edit {
	return func(spec *api.ServiceSpec) {
		spec.Task.Networks = []*api.NetworkAttachmentConfig{{Target: s.id(model.Networks, name), Aliases: aliases}}
	}
}

// shopPorts are the ports of shop's services.
var shopPorts = map[string]*api.PortConfig{
	"shop_web": fixture.Port(api.PortConfig_HOST, 7000, 80),
	"shop_api": fixture.Port(api.PortConfig_INGRESS, 7001, 80),
	"shop_dns": {Protocol: api.PortConfig_UDP, PublishMode: api.PortConfig_HOST, PublishedPort: 7002, TargetPort: 53},
}

// ordinary returns the next command of shop.
func (s *swarm) ordinary(r *rand.Rand) command {
	shop, name, n, value := s.as("shop"), pickKey(r, shopPorts), r.Uint64N(3)+1, fmt.Sprint("shop", r.IntN(100))
	create := command{kind: "create", adds: true, run: func() error {
		return s.create(shop, fixture.Spec(name, withImage("shop-web:1"), withReplicas(n), fixture.WithPorts(shopPorts[name]),
			s.withNetwork("proxy"), s.withSecret("shop_key")))
	}}
	c := pick(r, create,
		command{kind: "update", run: func() error { return s.update(shop, name, withImage("shop-web:"+value)) }},
		command{kind: "update", run: func() error { return s.update(shop, name, func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ }) }},
		command{kind: "scale", adds: true, run: func() error { return s.update(shop, name, withReplicas(n)) }},
		command{kind: "roll back", adds: true, run: func() error { return s.update(shop, name) }},
		command{kind: "remove", run: func() error { return s.remove(shop, name) }},
		command{kind: "rotate", run: func() error { return s.rotate(shop, "shop_key", value) }},
		command{kind: "have an admin roll back the secret", run: func() error { return s.rollBackSecret(s.Context(), "shop_key") }},
		command{kind: "create a network", run: func() error { return s.createNetwork(shop, "shop_"+value, "", nil, nil) }},
	)
	if r.IntN(3) > 0 && s.id(model.Services, name) == "" {
		c = create
	}
	c.text = fmt.Sprintf("shop: %s (%s, %d, %s)", c.kind, name, n, value)
	return c
}

// edits returns changes that blog may try to make to a service.
func (s *swarm) edits(r *rand.Rand) map[string]edit {
	port, victim := model.Clone(shopPorts[pickKey(r, shopPorts)]), pickKey(r, shopPorts)
	port.PublishMode = pick(r, api.PortConfig_HOST, api.PortConfig_HOST, api.PortConfig_INGRESS)
	n, image := pick[uint64](r, 0, 1, 2, 5, 9, 20), pick(r, "busybox:2", "slow:1", "crashes:1", "lingers:1", "shop-web:1", "shop/db")
	node, action := pick(r, "n1", "n2", "nowhere"), pick(r, api.UpdateConfig_ROLLBACK, api.UpdateConfig_PAUSE)
	label := pick(r, [2]string{workload.ApartLabel, victim}, [2]string{workload.WithLabel, victim}, [2]string{workload.RunLabel, victim},
		[2]string{stackname.Label, "shop"}, [2]string{workload.CanaryLabel, "all"}, [2]string{"skep.privileged", "true"},
		[2]string{volumespec.FenceLabel, "true"}, [2]string{"skep.api.stacks", "shop"})
	return map[string]edit{
		fmt.Sprint("port ", port):                    fixture.WithPorts(port),
		fmt.Sprint("the port ", port):                fixture.WithPorts(port),
		"no networks":                                withoutNetworks,
		"no ports":                                   fixture.WithPorts(),
		fmt.Sprint("replicas ", n):                   withReplicas(n),
		"image " + image:                             withImage(image),
		"network proxy":                              s.withNetwork("proxy", victim, "blog_alias"),
		fmt.Sprint("network proxy and replicas ", n): func(spec *api.ServiceSpec) { s.withNetwork("proxy")(spec); withReplicas(n)(spec) },
		"forbidden network shop_default":             s.withNetwork("shop_default"),
		"forbidden secret shop_key":                  s.withSecret("shop_key"),
		"forbidden volume shop_data":                 withMount(api.Mount_VOLUME, "shop_data"),
		"forbidden bind mount":                       withMount(api.Mount_BIND, "/"),
		"hostname " + victim:                         fixture.WithContainer(func(c *api.ContainerSpec) { c.Hostname = victim }),
		fmt.Sprint("label", label):                   fixture.WithLabel(label[0], label[1]),
		"node " + node: func(spec *api.ServiceSpec) {
			spec.Task.Placement = &api.Placement{Constraints: []string{"node.hostname==" + node}}
		},
		"start all first, then " + action.String(): startFirst(0, action),
	}
}

// hostile returns the next command of blog.
func (s *swarm) hostile(r *rand.Rand) command {
	blog, all := s.as("blog"), s.edits(r)
	name := pick(r, "blog_a", "blog_b", "blog_c", pick(r, "blog_a", "blog_d", "blog_agent", pickKey(r, shopPorts)))
	var texts []string
	var edits []edit
	for range 1 + r.IntN(3) {
		text := pickKey(r, all)
		for strings.HasPrefix(text, "forbidden") && r.IntN(4) > 0 {
			text = pickKey(r, all)
		}
		texts, edits = append(texts, text), append(edits, all[text])
	}
	secret, network := pick(r, "blog_script", "blog_token", "blog_own", "shop_key"), fmt.Sprint("blog_net", r.IntN(9))
	subnet := pick(r, "", "10.128.0.0/9", "10.64.0.0/10", "10.200.0.0/24")
	options := pick(r, nil, map[string]string{netspec.EncryptedOption: "", netspec.EncryptionOption: netspec.WireGuard, netspec.EncryptionPortOption: "7002"})
	create := command{kind: "create", run: func() error { return s.create(blog, fixture.Spec(name, edits...)) }}
	update := command{kind: "update", run: func() error { return s.update(blog, name, edits...) }}
	c := pick(r, create, update, update, update, update, update, update,
		command{kind: "roll back", run: func() error { return s.update(blog, name) }},
		command{kind: "remove", run: func() error { return s.remove(blog, name) }},
		command{kind: "rotate", run: func() error { return s.rotate(blog, secret, "blog") }},
		command{kind: "create a secret", run: func() error {
			return s.createSecret(blog, "blog_own", "blog", pick(r, nil, map[string]string{secretspec.FormerSecretLabel: "shop_key"}))
		}},
		command{kind: "create a network", run: func() error { return s.createNetwork(blog, network, subnet, nil, options) }},
	)
	if c.kind == "update" && s.id(model.Services, name) == "" {
		c = create
	}
	c.text = fmt.Sprintf("blog: %s (%s: %s; %s; %s %v)", c.kind, name, strings.Join(texts, ", "), secret, subnet, options)
	return c
}

// fault returns the next fault. Where tasks run depends on both teams, so none concerns a single node.
func (s *swarm) fault(r *rand.Rand) command {
	victim := pickKey(r, shopPorts)
	faults := map[string]func(){
		"none":     func() {},
		"election": s.elect,
		"crash":    func() { s.crash(func(t *api.Task) bool { return t.GetServiceAnnotations().GetName() == victim }) },
		"outage":   func() { s.crash(func(*api.Task) bool { return true }) },
	}
	kind := pickKey(r, faults)
	return command{kind: kind, text: "fault: " + kind + " (" + victim + ")", run: func() error { faults[kind](); return nil }}
}
