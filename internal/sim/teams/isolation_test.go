package teams

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/sequence"
	"github.com/skep-dev/skep/internal/sim/slow"
)

var sequences = sequence.Flags(25)

const stepsPerSequence = 16

// TestRandomTeams checks that shop's responses, records, tasks and traffic are the same with and without blog, apart from
// the ports and addresses that blog has claimed earlier. SKEP_SEED selects the sequences.
func TestRandomTeams(t *testing.T) { sequences.Reduced(slow.Pick(1, 4)).Run(t, playSequence) }

// TestFoundSequences repeats sequences that have shown a fault. They depend on the list of commands.
func TestFoundSequences(t *testing.T) {
	// A task of an earlier revision joined the current one's shared network, with a host name of another team.
	playSequence(t, 1798709031, 1917, map[string]int{})
}

func playSequence(t *testing.T, seed, n uint64, counts map[string]int) {
	t.Helper()
	shared := play(t, seed, n, counts, nil)
	alone := play(t, seed, n, map[string]int{}, shared)
	for i, step := range shared {
		if step.seen != alone[i].seen {
			t.Fatalf("after these commands:\n%s\n\nshop sees:\n%s\n\nwithout blog, it sees:\n%s", step.log, step.seen, alone[i].seen)
		}
	}
}

// step is the result of a fault, some commands of blog, and three of shop.
type step struct {
	// seen is what shop sees afterwards.
	seen, log string
	// excused is set if shop's command was refused because of an earlier claim.
	excused bool
}

// play plays a sequence. If shared is not nil, it leaves out blog, and the commands that were excused there.
func play(t *testing.T, first, n uint64, counts map[string]int, shared []step) (steps []step) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		shop, blog := rand.New(rand.NewPCG(first, 2*n)), rand.New(rand.NewPCG(first, 2*n+1))
		// The commands on records have their own random numbers, so that found sequences stay the same.
		shopRecords, blogRecords := rand.New(rand.NewPCG(^first, 2*n)), rand.New(rand.NewPCG(^first, 2*n+1))
		shopCopies, blogCopies := rand.New(rand.NewPCG(first, ^(2*n))), rand.New(rand.NewPCG(first, ^(2*n+1)))
		run := func(who string, c command) error {
			err := c.run()
			s.log = append(s.log, fmt.Sprintf("%s: %v", c.text, err))
			counts[who+": "+c.kind+map[bool]string{true: ", refused"}[err != nil]]++
			return err
		}
		for i := range stepsPerSequence {
			s.must(run("fault", s.fault(shop)))
			for j := 0; shared == nil && j < 4; j++ {
				_ = run("blog", s.hostile(blog)) // most are refused
				synctest.Wait()
				_ = run("blog", s.hostileOnRecords(blogRecords))
				synctest.Wait()
			}
			if shared == nil {
				_ = run("blog", s.hostileOnCopies(blogCopies))
				s.checkCopiesOfBlog()
			}
			s.pass(30 * time.Second)
			if err := run("shop", s.ordinaryOnCopies(shopCopies)); err != nil {
				s.Fatal(strings.Join(s.log, "\n"))
			}
			onRecords := ids.ReplaceAllString(fmt.Sprint(run("shop", s.ordinaryOnRecords(shopRecords))), "ID")
			c, response, excused := s.ordinary(shop), "", shared != nil && shared[i].excused
			if !excused {
				err := run("shop", c)
				excused = shared == nil && err != nil && c.adds && s.claimedEarlier(err)
				if !excused {
					response = ids.ReplaceAllString(fmt.Sprint(err), "ID")
				}
			}
			s.pass(40 * time.Second)
			s.checkBlog()
			steps = append(steps, step{onRecords + "\n" + response + "\n" + s.seenByShop(), strings.Join(s.log, "\n"), excused})
		}
		s.checkJobsOfBlog()
	})
	return steps
}

var ids = regexp.MustCompile(`\b[0-9a-z]{25}\b`)

// claimedEarlier reports whether an error refuses something that shop does not have, and that blog has.
func (s *swarm) claimedEarlier(err error) bool {
	for name, p := range shopPorts {
		if strings.Contains(err.Error(), fmt.Sprintf("port '%d' is already in use", p.GetPublishedPort())) ||
			strings.Contains(err.Error(), ports.Of(p).String()+" is reserved") {
			return s.id(model.Services, name) == ""
		}
	}
	return strings.Contains(err.Error(), "too few addresses")
}

// checkBlog checks that blog has nothing of shop and of the nodes.
func (s *swarm) checkBlog() {
	s.Helper()
	state := s.state.View()
	for t := range state.Tasks() {
		name, c := t.GetServiceAnnotations().GetName(), t.GetSpec().GetContainer()
		privileged := len(admissionrules.HostAccess(&api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}, admissionrules.Allowance{})) > 0
		switch {
		case strings.HasPrefix(name, "shop_"):
		case privileged && (c.GetImage() != "busybox:1" || len(c.GetSecrets()) != 1 || !strings.HasSuffix(name, "agent")),
			strings.HasPrefix(c.GetImage(), "shop"), strings.Contains(fmt.Sprint(c.GetMounts(), c.GetSecrets()), "shop_"),
			strings.Contains(fmt.Sprint(t.GetNetworks()), "shop_default"), strings.Contains(fmt.Sprint(c.GetMounts(), t.GetNetworks()), "granted"):
			s.Fatalf("after these commands:\n%s\n\n%s has the task %v", strings.Join(s.log, "\n"), name, t.GetSpec())
		}
	}
	for service, secret := range map[string]string{"blog_agent": "blog_script", "agent": "blog_token"} {
		refs := state.Service(s.id(model.Services, service)).GetSpec().GetTask().GetContainer().GetSecrets()
		bound := slices.ContainsFunc(state.Service(s.id(model.Services, service)).GetSpec().GetTask().GetContainer().GetMounts(),
			func(m *api.Mount) bool { return m.GetType() == api.Mount_BIND })
		if bound && (len(refs) != 1 || string(state.Secret(s.id(model.Secrets, secret)).GetSpec().GetData()) != "admin") {
			s.Fatalf("after these commands:\n%s\n\nblog has changed the secret of %s", strings.Join(s.log, "\n"), service)
		}
	}
}

// seenByShop describes what shop can list, its tasks, and who answers at its ports and names.
func (s *swarm) seenByShop() string {
	shop, state := fixture.As(s.Context(), "shop"), s.state.View()
	lines := append(s.recordsOfShop(), s.dataOfShop()...)
	networks, err := s.ops.ListNetworks(shop, new(api.ListNetworksRequest))
	s.must(err)
	for _, n := range networks.GetNetworks() {
		lines = append(lines, fmt.Sprintf("network %s has %d subnets", model.NameOf(n), len(n.GetIpam().GetConfigs())))
	}
	secrets, err := s.ops.ListSecrets(shop, new(api.ListSecretsRequest))
	s.must(err)
	for _, secret := range secrets.GetSecrets() {
		if secretspec.FormerValueOf(secret) == "" { // how long former ones are kept depends on the timing of tasks
			lines = append(lines, fmt.Sprintf("secret %s is %s", model.NameOf(secret), state.Secret(secret.GetId()).GetSpec().GetData()))
		}
	}
	services, err := s.ops.ListServices(shop, new(api.ListServicesRequest))
	s.must(err)
	for _, service := range services.GetServices() {
		name := model.NameOf(service)
		lines = append(lines, fmt.Sprintf("service %s is %s", name, service.GetUpdateStatus().GetState()))
		if purpose := ports.Reserved(state)[ports.Of(shopPorts[name])]; purpose != "" {
			lines = append(lines, "the port of "+name+" is taken by "+purpose)
		}
		for t := range state.Tasks() {
			if t.GetStatus().GetState() == api.TaskState_RUNNING {
				lines = append(lines, answers(t, name)...)
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// answers describes how a running task gets the traffic for one of shop's services.
func answers(t *api.Task, service string) (lines []string) {
	name, c := t.GetServiceAnnotations().GetName(), t.GetSpec().GetContainer()
	for _, p := range t.GetEndpoint().GetPorts() {
		routed := p.GetPublishMode() == api.PortConfig_HOST || t.GetDesiredState() <= api.TaskState_RUNNING
		if routed && ports.Of(p) == ports.Of(shopPorts[service]) {
			lines = append(lines, fmt.Sprintf("%s answers at the port of %s, with %s", name, service, c.GetImage()))
		}
	}
	for _, a := range t.GetNetworks() {
		if model.NameOf(a.GetNetwork()) == "proxy" && slices.Contains(append([]string{name, c.GetHostname()}, a.GetAliases()...), service) {
			lines = append(lines, fmt.Sprintf("%s answers to the name %s", name, service))
		}
	}
	return lines
}
