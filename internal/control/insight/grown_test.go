package insight_test

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// grower builds a state like that of TestBenchGrowth in e2e/workloads.
type grower struct {
	testing.TB

	tx    *store.Tx
	front *api.Network
}

// grown returns a healthy swarm with some teams. Each has ten stacks, numbered from s0, with five services each.
func grown(tb testing.TB, teams int) *store.Snapshot {
	g := grower{TB: tb, tx: store.Begin(store.Empty(), 1, time.Now().Add(-time.Hour)), front: fixture.Overlay("front", "front")}
	g.front.Spec.Annotations.Labels = map[string]string{netspec.SharedLabel: "true"}
	g.front.Ipam = &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "172.30.0.0/16"}}}
	g.must(g.tx.Create(g.front))
	g.must(routes.Settings().Put(g.tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443}))
	g.must(volumes.SetProtection(g.tx, rand.Reader, true))
	for i := range 10 {
		n := fixture.SkepNode(fmt.Sprint("n", i), api.NodeRole_WORKER, "1.0.0", fmt.Sprint(int(feature.LevelNewest)))
		n.Description.Engine.Labels[routespec.RouterLabel], n.Attachments = "true", attachedTo(g.front)
		g.must(g.tx.Create(n))
	}
	policy := new(skepv1.SwarmPolicy)
	for i := range teams {
		team := &skepv1.Team{Name: fmt.Sprint("team", i)}
		for k := range 10 {
			team.Stacks = append(team.Stacks, fmt.Sprint("s", 10*i+k))
			g.addStack(team.GetStacks()[k], team.GetName()+".test", fmt.Sprint("n", k))
		}
		policy.Teams = append(policy.Teams, team)
		policy.Hosts = append(policy.Hosts, &skepv1.HostGrant{Host: "*." + team.GetName() + ".test", Team: team.GetName()})
	}
	g.must(g.tx.SetPolicy(rand.Reader, policy))
	return g.tx.Commit(1)
}

func (g grower) must(err error) {
	if err != nil {
		g.Helper()
		g.Fatal(err)
	}
}

func attachedTo(n *api.Network) []*api.NetworkAttachment {
	return []*api.NetworkAttachment{{Network: n, Addresses: []string{"172.30.0.2/16"}}}
}

func (g grower) addStack(stack, domain, nodeID string) {
	own := fixture.Overlay(rand.Text(), stack+"_default")
	secret := &api.Secret{Id: rand.Text(), Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: stack + "_token"}}}
	g.must(g.tx.Create(own))
	g.must(g.tx.Create(secret))
	for _, name := range []string{"web", "api", "db", "report", "worker"} {
		v, network := fixture.Service(rand.Text(), stack+"_"+name, fixture.WithLabel(stackname.Label, stack)), own
		labels, c := v.GetSpec().GetAnnotations().GetLabels(), v.GetSpec().GetTask().GetContainer()
		c.Image, c.Secrets = "app:1@sha256:0123", []*api.SecretReference{{SecretId: secret.GetId(), SecretName: model.NameOf(secret)}}
		switch name {
		case "web", "api":
			host := stack + "-" + name + "." + domain
			labels[routes.Label], network = host+"=80", g.front
			g.addCertificate(host)
		case "db":
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: stack + "_data", Target: "/data"}}
		case "report":
			labels[workload.ScheduleLabel], v.Spec.Mode = "0 3 * * *", &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
		}
		v.Spec.Task.Networks = []*api.NetworkAttachmentConfig{{Target: network.GetId()}}
		v.PreviousSpec = model.Clone(v.GetSpec())
		g.must(rollout.Save(g.tx, v, rollout.New()))
		g.must(g.tx.Create(v))
		if !model.IsJob(v.GetSpec()) {
			g.addTask(v, network, nodeID)
		}
	}
}

func (g grower) addCertificate(host string) {
	later := timestamppb.New(g.tx.Now().AddDate(0, 1, 0))
	g.must(certs.Records().Put(g.tx, rand.Reader, host, &skepv1.HostCertificate{Host: host, Current: &skepv1.HostCertificate_Issued{
		Issuer: certs.Local, Chain: make([]byte, 700), Key: make([]byte, 240), NotAfter: later, RenewAt: later,
	}}))
}

func (g grower) addTask(v *api.Service, network *api.Network, nodeID string) {
	t := orch.NewTask(v, nil, 1, nodeID, api.TaskState_RUNNING, rand.Text(), g.tx.Now())
	t.Status.State, t.Networks = api.TaskState_RUNNING, attachedTo(network)
	g.must(g.tx.Create(t))
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		_, err := volumes.Claim(g.tx, rand.Reader, t, []*skepv1.LocalVolume{{Source: m.GetSource(), Name: m.GetSource(), Id: m.GetSource()}})
		g.must(err)
	}
}
