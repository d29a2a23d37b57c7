package gitstacks_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

type edit = func(*api.ServiceSpec)

// swarm has the stack shop, which follows a branch, and olga, an operator of the whole swarm.
type swarm struct {
	*testing.T

	state *replica.Memory
	ops   *ops.Ops
	git   *gitstacks.Server
}

func newSwarm(t *testing.T, url string) swarm {
	t.Helper()
	s := swarm{T: t, state: fixture.NewState(t, fixture.Cluster())}
	s.ops = ops.New(ops.Config{State: s.state, Membership: fixture.Members{}, Random: rand.Reader})
	s.git = gitstacks.New(s.state, s.ops, rand.Reader)
	s.write(func(tx *store.Tx) error {
		return users.Put(tx, rand.Reader, &skepv1.User{Name: "olga", Role: "operator", Certificates: []*skepv1.UserCertificate{{Digest: "olga"}}})
	})
	if _, err := s.connect(url); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s swarm) write(change func(*store.Tx) error) {
	s.Helper()
	if _, err := s.state.Update(s.Context(), change); err != nil {
		s.Fatal(err)
	}
}

func (s swarm) connect(url string) (*skepv1.GitInfo, error) {
	return s.git.PutGit(s.Context(), &skepv1.PutGitRequest{Source: &skepv1.GitSource{Stack: "shop", Url: url}})
}

func (s swarm) record() *skepv1.GitRecord { return gitsource.Records().Get(s.state.View(), "shop") }

func (s swarm) job() *api.Service {
	return model.Clone(s.state.View().Service(s.record().GetServiceId()))
}

// update changes the job. Without a change, it rolls it back.
func (s swarm) update(ctx context.Context, change edit) error {
	job := s.job()
	req := &api.UpdateServiceRequest{ServiceId: job.GetId(), ServiceVersion: job.GetMeta().GetVersion(), Spec: job.GetSpec()}
	if change == nil {
		req.Rollback = api.UpdateServiceRequest_PREVIOUS
	} else {
		change(req.GetSpec())
	}
	_, err := s.ops.UpdateService(ctx, req)
	return err
}

// startTask stores a task with the job's current spec, and returns its ID.
func (s swarm) startTask() string {
	job := s.job()
	task := fixture.Task(strings.ToLower(rand.Text()), job.GetId(), 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
	task.Spec, task.ServiceAnnotations = job.GetSpec().GetTask(), job.GetSpec().GetAnnotations()
	s.write(func(tx *store.Tx) error { return tx.Create(task) })
	return task.GetId()
}

func (s swarm) order(task string) error {
	_, err := gitsource.Order(s.state.View(), "shop", task)
	return err
}

// programChanges make the job run other code.
var programChanges = map[string]edit{
	"image":        fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox" }),
	"command":      fixture.WithContainer(func(c *api.ContainerSpec) { c.Command = []string{gitsource.ClientProgram} }),
	"user":         fixture.WithContainer(func(c *api.ContainerSpec) { c.User = "0" }),
	"health check": fixture.WithContainer(func(c *api.ContainerSpec) { c.Healthcheck = &api.HealthConfig{Test: []string{"CMD", "/bin/skep"}} }),
	"hooks":        fixture.WithLabel(containeropt.OptionLabel("post-start"), "true"),
	"mounts": fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: "roots", Target: "/etc/ssl/certs"})
	}),
}

// adminChanges leave its program alone.
var adminChanges = []edit{
	func(s *api.ServiceSpec) {
		s.Task.Placement = &api.Placement{Constraints: []string{"node.hostname==m1"}}
	},
	fixture.WithContainer(func(c *api.ContainerSpec) { c.Env, c.Hosts = []string{"TZ=UTC"}, []string{"192.0.2.1 git.example"} }),
	fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_BIND, Source: "/etc/pki", Target: "/etc/pki", Readonly: true})
	}),
}

func TestOperatorCannotChangeJob(t *testing.T) {
	s, olga := newSwarm(t, "https://git.example/shop"), fixture.As(t.Context(), "olga")
	const refusal = "permission denied: service skep-git_shop receives the credentials of a git repository, " +
		"so changing it needs the role admin, but olga has the role operator: ask an admin"
	for _, change := range programChanges {
		fixture.WantStatus(t, s.update(olga, change), codes.PermissionDenied, refusal)
	}
	fixture.WantStatus(t, s.update(olga, adminChanges[1]), codes.PermissionDenied, refusal)
	if err := errors.Join(
		s.update(olga, func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ }),
		s.update(olga, func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = 0 }),
	); err != nil {
		t.Errorf("restart and scale: %v", err)
	}

	fixture.SucceedRollouts(t, s.state)
	if err := s.update(t.Context(), adminChanges[0]); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, s.update(olga, nil), codes.PermissionDenied, refusal)

	_, err := s.ops.CreateService(olga, &api.CreateServiceRequest{Spec: fixture.Spec("Skep-Git_blog")})
	fixture.WantStatus(t, err, codes.PermissionDenied, "permission denied: the name Skep-Git_blog is reserved for the jobs of `skep git`: choose another")
}

// TestChangedJobGetsNoCredentials covers the changes that version 1.0.0 has admitted.
func TestChangedJobGetsNoCredentials(t *testing.T) {
	for setting, change := range programChanges {
		t.Run(setting, func(t *testing.T) {
			s := newSwarm(t, "https://git.example/shop")
			job, before := s.job(), s.startTask()
			change(job.GetSpec())
			s.write(func(tx *store.Tx) error { return tx.Update(job) })
			changed := s.startTask()
			for _, text := range []string{fmt.Sprint(s.order(before)), fmt.Sprint(s.order(changed)), gitsource.JobError(s.state.View(), s.record())} {
				if !strings.Contains(text, "changed its "+setting+": an admin can restore it by running `skep git add` again") {
					t.Errorf("got %q", text)
				}
			}
			info, err := s.connect("https://git.example/shop")
			if err := errors.Join(err, s.order(s.startTask())); err != nil || info.GetJobError() != "" || s.job().GetPreviousSpec() != nil {
				t.Errorf("the job is not restored: %v, %v", info, err)
			}
			if s.order(changed) == nil {
				t.Error("the changed task gets the credentials of the restored job")
			}
		})
	}
}

func TestJobKeepsSettingsOfAdmin(t *testing.T) {
	s := newSwarm(t, "https://git.example/shop")
	id := s.job().GetId()
	for _, change := range adminChanges {
		if err := s.update(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	_, err := s.connect("https://git.example/shop")
	if err := errors.Join(err, s.order(s.startTask())); err != nil || s.job().GetId() != id {
		t.Errorf("the job was replaced, or gets no order: %v", err)
	}
}

func TestTokenInURLIsHidden(t *testing.T) {
	const url, shown = "https://marker@git.example/shop", "https://***@git.example/shop"
	s := newSwarm(t, url)
	r := s.record()
	r.Status = &skepv1.GitStatus{FetchError: `requesting "` + url + `/info/refs"`} // as version 1.0.0 has stored it
	s.write(func(tx *store.Tx) error { return gitsource.Records().Put(tx, rand.Reader, "shop", r) })
	list, err := s.git.ListGit(t.Context(), new(skepv1.ListGitRequest))
	if err != nil || list.GetStacks()[0].GetSource().GetUrl() != shown || strings.Contains(list.String(), "marker") {
		t.Errorf("got %v, %v", list, err)
	}

	info, err := s.connect(shown)
	if now := s.record(); err != nil || strings.Contains(info.String(), "marker") || now.GetSource().GetUrl() != url ||
		now.GetGeneration() != r.GetGeneration() {
		t.Errorf("after a client has sent the source back: %v, %v", now, err)
	}
	if _, err := s.connect("https://***@other.example/shop"); err == nil {
		t.Error("the user name is sent to another server")
	}
}

// The name of a missing grant may be the value of a stored variable.
func TestViewerSeesNoMissingGrants(t *testing.T) {
	s := newSwarm(t, "https://git.example/shop")
	r := s.record()
	s.write(func(tx *store.Tx) error {
		r.Status = &skepv1.GitStatus{Plan: &skepv1.GitPlan{MissingGrants: []*skepv1.StackGrant{{Stack: "shop", Kind: "mount", Name: "/srv/a"}}}}
		viewer := &skepv1.User{Name: "vic", Role: "viewer", Certificates: []*skepv1.UserCertificate{{Digest: "vic"}}}
		return errors.Join(gitsource.Records().Put(tx, rand.Reader, "shop", r), users.Put(tx, rand.Reader, viewer))
	})
	for user, want := range map[string]int{"vic": 0, "olga": 1} {
		list, err := s.git.ListGit(fixture.As(t.Context(), user), new(skepv1.ListGitRequest))
		if err != nil || len(list.GetStacks()[0].GetStatus().GetPlan().GetMissingGrants()) != want {
			t.Errorf("%s gets %v, %v", user, list, err)
		}
	}
}

func TestOnlyOperatorsSeeValuesInAdvice(t *testing.T) {
	const advice = "run `skep https grant '<value of HOST>'` or `skep allow mount <value of DIR>`, without <KEY>"
	s := newSwarm(t, "https://git.example/shop")
	r := s.record()
	s.write(func(tx *store.Tx) error {
		r.Status = &skepv1.GitStatus{Error: advice, Plan: &skepv1.GitPlan{Error: advice}}
		viewer := &skepv1.User{Name: "vic", Role: "viewer", Certificates: []*skepv1.UserCertificate{{Digest: "vic"}}}
		stored := &skepv1.StackVariables{Stack: "shop", Values: map[string]string{"HOST": "shop.test", "DIR": "/a; reboot", "KEY": "hunter2"}}
		return errors.Join(gitsource.Records().Put(tx, rand.Reader, "shop", r), users.Put(tx, rand.Reader, viewer),
			variables.Records().Put(tx, rand.Reader, "shop", stored))
	})
	for user, want := range map[string]string{"vic": advice, "olga": strings.Replace(advice, "<value of HOST>", "shop.test", 1)} {
		list, err := s.git.ListGit(fixture.As(t.Context(), user), new(skepv1.ListGitRequest))
		if err != nil {
			t.Fatal(err)
		}
		if status := list.GetStacks()[0].GetStatus(); status.GetError() != want || status.GetPlan().GetError() != want {
			t.Errorf("%s gets %v", user, status)
		}
	}
}
