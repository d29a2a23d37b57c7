package releases

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	random "math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/sim/sequence"
	"github.com/skep-dev/skep/internal/sim/slow"
)

var sequences = sequence.Flags(60)

// commandsPerSequence does not include the pauses between commands.
const commandsPerSequence = 30

// TestRandomReleases checks the rules of rollouts under random commands and faults. SKEP_SEED selects the sequences.
func TestRandomReleases(t *testing.T) { sequences.Reduced(slow.Pick(1, 2)).Run(t, playSequence) }

// TestFoundSequences repeats sequences that have shown a fault. They depend on the list of commands.
func TestFoundSequences(t *testing.T) {
	// A return to a failed revision that still had its tasks succeeded by being scaled to zero.
	playSequence(t, 202612340002, 212, map[string]int{})
	// A rollback passes over a restart that has not succeeded, and stops its tasks at once.
	playSequence(t, 1799060276, 40210, map[string]int{})
	// Scaling down removed the slot of a ready canary, and kept one without a running task.
	playSequence(t, 20270108, 25050, map[string]int{})
}

func playSequence(t *testing.T, seed, n uint64, counts map[string]int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		(&user{swarm: startSwarm(t), random: random.New(random.NewPCG(seed, n)), counts: counts}).play()
	})
}

// user issues the commands of one sequence.
type user struct {
	*swarm

	random *random.Rand
	counts map[string]int // of the commands that took effect
	id     string         // of the service
	oracle *oracle
	serial int
}

func pick[T any](u *user, from ...T) T { return from[u.random.IntN(len(from))] }

func (u *user) play() {
	u.create()
	commands := u.commands()
	// Some commands apply rarely, so they are tried more often.
	names := append(slices.Sorted(maps.Keys(commands)), slices.Repeat([]string{"resume", "promote"}, 5)...)
	for done := 0; done < commandsPerSequence && !u.Failed(); {
		name := pick(u, names...)
		if err := commands[name](); err != nil {
			if code := status.Code(err); code != codes.FailedPrecondition {
				u.Fatalf("%s: %v", name, err)
			}
			continue
		}
		u.counts[name]++
		done++
		u.oracle.after(name)
		u.pass(pick(u, 0, 0, 0, time.Second, 2*time.Second, 4*time.Second, 8*time.Second, 20*time.Second))
	}
	u.recover()
}

// pass lets time pass, and checks what has happened.
func (u *user) pass(d time.Duration) {
	time.Sleep(d + time.Millisecond)
	synctest.Wait()
	u.oracle.check()
}

// create starts the service with random settings.
func (u *user) create() {
	config := &api.UpdateConfig{
		Parallelism: pick[uint64](u, 1, 1, 2), Delay: durationpb.New(2 * time.Second), Monitor: durationpb.New(5 * time.Second),
		Order:         pick(u, api.UpdateConfig_STOP_FIRST, api.UpdateConfig_START_FIRST),
		FailureAction: pick(u, api.UpdateConfig_PAUSE, api.UpdateConfig_ROLLBACK),
	}
	back := model.Clone(config)
	back.FailureAction = api.UpdateConfig_PAUSE
	labels := pick(u, nil, nil, map[string]string{workload.MinReadyLabel: "2"}, map[string]string{volumespec.StayLabel: "true"},
		map[string]string{workload.CanaryLabel: "1"})
	u.start(&api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web", Labels: labels}, Update: config, Rollback: back,
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: pick[uint64](u, 1, 2, 3, 4)}},
		Task: &api.TaskSpec{Runtime: container()},
	})
}

// container returns the container of a service's first revision.
func container() *api.TaskSpec_Container {
	return &api.TaskSpec_Container{Container: &api.ContainerSpec{
		Image: good + ":0",
		Secrets: []*api.SecretReference{{
			SecretId: "secret", SecretName: "pw",
			Target: &api.SecretReference_File{File: &api.FileTarget{Name: "pw", Uid: "0", Gid: "0", Mode: 0o400}},
		}},
	}}
}

// start creates the service, and lets it run.
func (u *user) start(spec *api.ServiceSpec) {
	u.oracle = newOracle(u.swarm, spec)
	created, err := u.ops.CreateService(u.Context(), &api.CreateServiceRequest{Spec: spec})
	if err != nil {
		u.Fatal(err)
	}
	u.id = created.GetService().GetId()
	u.oracle.serviceID = u.id
	u.pass(20 * time.Second)
}

var errSkipped = status.Error(codes.FailedPrecondition, "the command makes no sense now")

func (u *user) commands() map[string]func() error {
	node := func(edit func(*api.Node)) func() error {
		return func() error { u.editNode(pick(u, nodes...), edit); return nil }
	}
	return map[string]func() error{
		"deploy good":      func() error { return u.deploy(good) },
		"deploy bad":       func() error { return u.deploy(pick(u, missing, sick, crashes)) },
		"resubmit":         func() error { return u.update(func(*api.ServiceSpec) {}, api.UpdateServiceRequest_NONE) },
		"scale":            func() error { return u.scale(pick[uint64](u, 0, 1, 1, 2, 2, 3, 4)) },
		"label":            u.label,
		"force update":     u.force,
		"rotate secret":    func() error { return u.rotate(false) },
		"roll back secret": func() error { return u.rotate(true) },
		"remove secret":    u.removeSecret,
		"pause":            func() error { return u.setPaused(&skepv1.SetPausedRequest{Paused: true}) },
		"resume":           func() error { return u.setPaused(new(skepv1.SetPausedRequest)) },
		"promote":          u.promote,
		"docker rollback":  u.rollBack,
		"skep rollback": func() error {
			_, err := u.history.ReturnTo(u.Context(), &skepv1.ReturnToRequest{ServiceId: u.id})
			return err
		},
		"fault: election":  func() error { u.elect(); return nil },
		"fault: reboot":    func() error { u.reboot(pick(u, nodes...)); return nil },
		"fault: node down": node(func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN }),
		"fault: daemon restart": node(func(n *api.Node) {
			if n.GetStatus().GetState() == api.NodeStatus_READY {
				n.Status.State = api.NodeStatus_DISCONNECTED
			}
		}),
		"fault: drain":      node(func(n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN }),
		"fault: app outage": u.appOutage,
		"heal":              func() error { u.heal(); return nil },
		"heal again":        func() error { u.heal(); return nil },
	}
}

func (u *user) update(edit func(*api.ServiceSpec), rollback api.UpdateServiceRequest_Rollback) error {
	synctest.Wait() // or a controller that reacts to the previous command may outdate the version
	service := u.state.View().Service(u.id)
	spec := model.Clone(service.GetSpec())
	edit(spec)
	_, err := u.ops.UpdateService(u.Context(),
		&api.UpdateServiceRequest{ServiceId: u.id, ServiceVersion: service.GetMeta().GetVersion(), Spec: spec, Rollback: rollback})
	return err
}

func (u *user) replicas() uint64 {
	return u.state.View().Service(u.id).GetSpec().GetReplicated().GetReplicas()
}

func (u *user) deploy(kind string) error {
	if kind != good && u.replicas() == 0 {
		return errSkipped // nothing would run it, so it would succeed
	}
	u.serial++
	return u.update(func(s *api.ServiceSpec) { s.GetTask().GetContainer().Image = fmt.Sprint(kind, ":", u.serial) }, api.UpdateServiceRequest_NONE)
}

func (u *user) scale(replicas uint64) error {
	if replicas == u.replicas() {
		return errSkipped
	}
	return u.update(func(s *api.ServiceSpec) { s.GetReplicated().Replicas = replicas }, api.UpdateServiceRequest_NONE)
}

func (u *user) label() error {
	u.serial++
	return u.update(func(s *api.ServiceSpec) {
		labels := map[string]string{}
		maps.Copy(labels, s.GetAnnotations().GetLabels())
		labels["owner"], s.Annotations.Labels = fmt.Sprint(u.serial), labels
	}, api.UpdateServiceRequest_NONE)
}

// untestable reports whether a rollout to a spec would succeed with an image that cannot run, because nothing would run
// it.
func untestable(spec *api.ServiceSpec) bool {
	return spec != nil && model.Replicas(spec) == 0 && behaviour(spec.GetTask().GetContainer().GetImage()) != good
}

func (u *user) rollBack() error {
	if untestable(u.state.View().Service(u.id).GetPreviousSpec()) {
		return errSkipped
	}
	return u.update(func(*api.ServiceSpec) {}, api.UpdateServiceRequest_PREVIOUS)
}

func (u *user) force() error {
	if untestable(u.state.View().Service(u.id).GetSpec()) {
		return errSkipped
	}
	return u.update(func(s *api.ServiceSpec) { u.serial++; s.Task.ForceUpdate = uint64(u.serial) }, api.UpdateServiceRequest_NONE)
}

func (u *user) rotate(back bool) error {
	if untestable(u.state.View().Service(u.id).GetSpec()) {
		return errSkipped
	}
	rotation, id := releases.NewRotation(u.state, rand.Reader), u.state.View().IDByName(model.Secrets, "pw")
	if back {
		_, err := rotation.Rollback(u.Context(), &skepv1.RollbackSecretRequest{SecretId: id})
		return err
	}
	u.serial++
	_, err := rotation.Rotate(u.Context(), &skepv1.RotateSecretRequest{SecretId: id, Data: fmt.Append(nil, u.serial)})
	return err
}

// removeSecret removes a value of the secret, if the swarm allows that.
func (u *user) removeSecret() error {
	secrets := slices.SortedFunc(u.state.View().Secrets(), func(a, b *api.Secret) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) })
	former := secrets[1:] // the first has the current value
	if len(former) == 0 {
		return errSkipped
	}
	_, err := u.ops.RemoveSecret(u.Context(), &api.RemoveSecretRequest{SecretId: pick(u, former...).GetId()})
	if status.Code(err) == codes.InvalidArgument { // it is in use
		return errSkipped
	}
	return err
}

func (u *user) setPaused(req *skepv1.SetPausedRequest) error {
	req.ServiceId = u.id
	_, err := u.history.SetPaused(u.Context(), req)
	return err
}

func (u *user) promote() error {
	_, err := u.history.Promote(u.Context(), &skepv1.PromoteRequest{ServiceId: u.id})
	return err
}

func (u *user) appOutage() error {
	u.outage.Store(true)
	u.failTasks(func(string) bool { return true }, lifecycle.Exit{Code: 2})
	return nil
}

func (u *user) heal() {
	u.outage.Store(false)
	for _, id := range nodes {
		u.editNode(id, func(n *api.Node) { n.Status.State, n.Spec.Availability = api.NodeStatus_READY, api.NodeSpec_ACTIVE })
	}
}

// recover ends all faults and deploys a good release, which must succeed without an override.
func (u *user) recover() {
	u.heal()
	u.pass(15 * time.Second)
	if err := errors.Join(u.scale(5), u.deploy(good)); err != nil {
		u.Fatal(err)
	}
	u.pass(time.Minute)
	if u.promote() == nil {
		u.pass(time.Minute)
	}
	if p := u.oracle.progress(); p.GetRollout().GetPhase() != skepv1.Rollout_PHASE_SUCCEEDED || p.GetRunning() != 5 || p.GetOld() != 0 {
		u.oracle.violation("a good release on healthy nodes has not succeeded: %v", p)
	}
}
