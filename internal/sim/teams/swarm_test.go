package teams

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// swarm is a leader over a state in memory, with three simulated nodes. It lives in a synctest bubble.
type swarm struct {
	*testing.T

	state     *replica.Memory
	ops       *ops.Ops
	rotation  *releases.Rotation
	git       *gitstacks.Server
	variables *stackvariables.Server
	consents  *policies.Consents
	backups   *volumebackups.Controller
	mover     *volumemover.Mover
	endTerm   func()
	// log has the commands so far.
	log []string
	// Jobs sign in with audience and csr. calls counts the commands of each team.
	audience string
	csr      []byte
	calls    map[string]int
}

var nodes = []string{"n1", "n2", "n3"}

// startSwarm starts a swarm with the operators shop and blog, a small shared network, and two services of an admin that have
// host access and use secrets of blog.
func startSwarm(t *testing.T) *swarm {
	t.Helper()
	var objects []model.Object
	for _, id := range nodes {
		n := fixture.SkepNode(id, api.NodeRole_WORKER, "", fmt.Sprint(feature.LevelNewest))
		n.Spec.Annotations, n.Description.Hostname = new(api.Annotations), id
		maps.Copy(n.GetDescription().GetEngine().GetLabels(), map[string]string{apigrant.NodeLabel: "true", model.GitLabel: "1"})
		objects = append(objects, n)
	}
	s := &swarm{T: t, state: fixture.NewState(t, objects...), endTerm: func() {}}
	s.ops = ops.New(ops.Config{State: s.state, Membership: fixture.Members{}, Random: rand.Reader})
	s.rotation = releases.NewRotation(s.state, rand.Reader)
	var agents sync.WaitGroup
	agents.Go(func() { s.runAgents(t.Context()) })
	t.Cleanup(func() { s.endTerm(); agents.Wait() })
	s.elect()
	for _, name := range []string{"shop", "blog"} {
		u := &skepv1.User{Name: name, Role: "operator", Stacks: []string{name}, Certificates: []*skepv1.UserCertificate{{Digest: name}}}
		s.write(func(tx *store.Tx) error { return users.Put(tx, rand.Reader, u) })
	}
	s.addJobUsers()
	admin := t.Context()
	s.must(s.createNetwork(admin, "proxy", "10.77.0.0/27", map[string]string{netspec.SharedLabel: "true"}, nil))
	s.must(s.createNetwork(admin, "shop_default", "", nil, nil))
	s.must(s.createSecret(admin, "shop_key", "shop", nil))
	for service, secret := range map[string]string{"blog_agent": "blog_script", "agent": "blog_token"} {
		s.must(s.createSecret(admin, secret, "admin", nil))
		s.must(s.create(admin, fixture.Spec(service, s.withSecret(secret), withMount(api.Mount_BIND, "/"))))
	}
	s.addRecords()
	s.addBackups()
	s.addDatabase()
	s.pass(10 * time.Second)
	return s
}

func (s *swarm) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *swarm) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// elect ends the leader's term and begins another.
func (s *swarm) elect() {
	s.endTerm()
	m := manager.New(manager.Config{State: s.state, NodeID: "m", Bootstrap: &manager.Bootstrap{
		ClusterID: "c", RootCA: new(api.RootCA), Availability: api.NodeSpec_DRAIN,
	}})
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan error, 1)
	go func() { done <- m.RunTerm(ctx) }()
	s.endTerm = func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			s.Errorf("the term ended with %v", err)
		}
	}
	synctest.Wait()
}

func (s *swarm) write(change func(*store.Tx) error) {
	s.Helper()
	_, err := s.state.Update(s.Context(), change)
	s.must(err)
}

// crash ends the running tasks that match.
func (s *swarm) crash(match func(*api.Task) bool) {
	s.Helper()
	s.write(func(tx *store.Tx) error {
		var errs []error
		for t := range tx.Snapshot().Tasks() {
			if t.GetStatus().GetState() == api.TaskState_RUNNING && match(t) {
				errs = append(errs, tx.Update(withState(t, api.TaskState_FAILED)))
			}
		}
		return errors.Join(errs...)
	})
}

func withState(t *api.Task, state api.TaskState) *api.Task {
	t = model.CopyTask(t)
	t.Status = &api.TaskStatus{State: state, Timestamp: timestamppb.Now(), AppliedAt: timestamppb.Now()}
	return t
}

// runAgents advances each task by one state a second, until ctx ends.
func (s *swarm) runAgents(ctx context.Context) {
	for ctx.Err() == nil {
		_, _ = s.state.Update(ctx, func(tx *store.Tx) error { // it fails only when ctx ends
			var errs []error
			for t := range tx.Snapshot().Tasks() {
				if state := nextState(t); state != 0 {
					errs = append(errs, tx.Update(withState(t, state)))
				}
			}
			return errors.Join(errs...)
		})
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// nextState returns the state that a task's node reports next, or zero. The image slow is never pulled, crashes exits,
// and lingers does not stop.
func nextState(t *api.Task) api.TaskState {
	image, _, _ := strings.Cut(t.GetSpec().GetContainer().GetImage(), ":")
	switch state := t.GetStatus().GetState(); {
	case state < api.TaskState_ASSIGNED || model.Terminal(state):
	case state == api.TaskState_RUNNING && image == "lingers":
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN:
		return api.TaskState_SHUTDOWN
	case image == "slow":
	case state < api.TaskState_READY:
		return api.TaskState_READY
	case state == api.TaskState_READY && t.GetDesiredState() == api.TaskState_RUNNING:
		return api.TaskState_RUNNING
	case state == api.TaskState_RUNNING && image == "crashes":
		return api.TaskState_FAILED
	}
	return 0
}

func (s *swarm) id(table model.Table, name string) string {
	return s.state.View().IDByName(table, name)
}

func (s *swarm) create(ctx context.Context, spec *api.ServiceSpec) error {
	_, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
	return err
}

// update edits a service. Without edits, it rolls it back.
func (s *swarm) update(ctx context.Context, name string, edits ...edit) error {
	synctest.Wait() // or a controller that reacts to the previous command may outdate the version
	old := s.state.View().Service(s.id(model.Services, name))
	if old == nil {
		return errMissing
	}
	req := &api.UpdateServiceRequest{ServiceId: old.GetId(), ServiceVersion: old.GetMeta().GetVersion(), Spec: model.Clone(old.GetSpec())}
	for _, edit := range edits {
		edit(req.GetSpec())
	}
	if len(edits) == 0 {
		req.Rollback = api.UpdateServiceRequest_PREVIOUS
	}
	_, err := s.ops.UpdateService(ctx, req)
	return err
}

var errMissing = errors.New("there is no such service")

func (s *swarm) remove(ctx context.Context, name string) error {
	_, err := s.ops.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: s.id(model.Services, name)})
	return err
}

func (s *swarm) createNetwork(ctx context.Context, name, subnet string, labels, options map[string]string) error {
	spec := &api.NetworkSpec{Annotations: &api.Annotations{Name: name, Labels: labels}, DriverConfig: &api.Driver{Name: "overlay", Options: options}}
	if subnet != "" {
		spec.Ipam = &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: subnet}}}
	}
	_, err := s.ops.CreateNetwork(ctx, &api.CreateNetworkRequest{Spec: spec})
	return err
}

func (s *swarm) createSecret(ctx context.Context, name, data string, labels map[string]string) error {
	spec := &api.SecretSpec{Annotations: &api.Annotations{Name: name, Labels: labels}, Data: []byte(data)}
	_, err := s.ops.CreateSecret(ctx, &api.CreateSecretRequest{Spec: spec})
	return err
}

func (s *swarm) rotate(ctx context.Context, name, data string) error {
	_, err := s.rotation.Rotate(ctx, &skepv1.RotateSecretRequest{SecretId: s.id(model.Secrets, name), Data: []byte(data)})
	return err
}

func (s *swarm) rollBackSecret(ctx context.Context, name string) error {
	_, err := s.rotation.Rollback(ctx, &skepv1.RollbackSecretRequest{SecretId: s.id(model.Secrets, name)})
	return err
}
