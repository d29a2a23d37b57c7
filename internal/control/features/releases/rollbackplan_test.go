package releases_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	core "github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/storage/volumeops"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// shop is a stack with the services web and worker, which each have a secret for the variable PW, the job migrate and the
// protected service db. The test plays the orchestrator.
type shop struct {
	*testing.T

	ctx   context.Context //nolint:containedctx // it has the user
	state *replica.Memory
	ops   *ops.Ops
}

func newShop(t *testing.T) *shop {
	t.Helper()
	s := &shop{T: t, state: fixture.NewState(t), ctx: wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "uid=0"})}
	s.ops = ops.New(ops.Config{State: s.state, Membership: fixture.Members{}})
	for _, name := range []string{"web", "worker", "migrate", "db"} {
		spec := fixture.Spec("", fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = imageOf(name, "1") }))
		switch spec.Annotations = fixture.OfShop("shop_" + name); name {
		case "migrate":
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		case "db":
			spec.Annotations.Labels[volumespec.StayLabel] = "true"
		default:
			made, err := s.ops.CreateSecret(s.ctx, &api.CreateSecretRequest{Spec: variableSecret(name, "a")})
			s.check(err)
			spec.Task = refersTo("", name, made.GetSecret().GetId(), "shop_"+name+"_PW").GetSpec().GetTask()
			spec.GetTask().GetContainer().Image = imageOf(name, "1")
		}
		_, err := s.ops.CreateService(s.ctx, &api.CreateServiceRequest{Spec: spec})
		s.check(err)
	}
	s.settle()
	return s
}

// imageOf returns a version of a service's image. Those of db have one tag.
func imageOf(service, version string) string {
	if service == "db" {
		return "db:17@sha256:" + strings.Repeat(version, 64)
	}
	return service + ":" + version
}

func variableSecret(service, value string) *api.SecretSpec {
	a := fixture.OfShop("shop_" + service + "_PW")
	a.Labels[secretspec.VariableLabel] = "PW"
	return &api.SecretSpec{Annotations: a, Data: []byte(value)}
}

func (s *shop) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *shop) write(do func(*store.Tx) error) {
	s.Helper()
	_, err := s.state.Update(s.Context(), do)
	s.check(err)
}

func (s *shop) service(name string) *api.Service {
	return s.state.View().Service(s.state.View().IDByName(model.Services, "shop_"+name))
}

func (s *shop) edit(name string, edit func(*api.ServiceSpec)) {
	s.Helper()
	service := model.Clone(s.service(name))
	edit(service.GetSpec())
	_, err := s.ops.UpdateService(s.ctx,
		&api.UpdateServiceRequest{ServiceId: service.GetId(), ServiceVersion: service.GetMeta().GetVersion(), Spec: service.GetSpec()})
	s.check(err)
}

// settle ends the rollouts. Those of the named services fail.
func (s *shop) settle(failing ...string) {
	s.write(func(tx *store.Tx) (err error) {
		for _, service := range slices.Collect(tx.Snapshot().Services()) {
			service = model.Clone(service)
			record := rollout.Of(tx.Snapshot(), service)
			switch r := rollout.Current(record); {
			case rollout.Finished(r), r.GetPaused():
				continue
			case slices.Contains(failing, strings.TrimPrefix(model.NameOf(service), "shop_")):
				rollout.Begin(r, false, tx.Now())
				rollout.NoteFailure(r, new(skepv1.RolloutCause))
				rollout.PauseForFailure(r)
			default:
				rollout.Succeed(r)
				err = errors.Join(err, tx.Create(fixture.Task(rand.Text(), service.GetId(), 1, api.TaskState_RUNNING, api.TaskState_RUNNING)))
			}
			err = errors.Join(err, rollout.Save(tx, service, record), tx.Update(service))
		}
		return err
	})
}

// play runs commands that are separated by semicolons, and returns the error of the last. A deployment is a list of
// SERVICE=VERSION, PW=VALUE, replicas=N for web, volume=NAME for db, and !SERVICE for one that fails.
func (s *shop) play(commands string) (err error) {
	s.Helper()
	for command := range strings.SplitSeq(commands, ";") {
		s.check(err)
		switch words := strings.Fields(command); words[0] {
		case "rerun":
			s.edit("migrate", func(spec *api.ServiceSpec) { spec.Annotations.Labels[workload.RollbackLabel] = "rerun" })
		case "restart":
			s.edit("web", func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ })
			s.settle(words[1:]...)
		case "scale":
			s.edit("web", scaleTo(words[1]))
		case "advice":
			err = s.rollBack(strings.Fields(strings.TrimPrefix(s.advice(), "skep rollback ")))
		case "rollback":
			err = s.rollBack(words[1:])
		default:
			s.deploy(words)
		}
		s.settle()
	}
	return err
}

func scaleTo(replicas string) func(*api.ServiceSpec) {
	n, _ := strconv.ParseUint(replicas, 10, 64)
	return func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = n }
}

func (s *shop) advice() string {
	return rollback.Advise(s.state.View(), rollback.Request{Stack: "shop"}).Command()
}

func (s *shop) deploy(words []string) {
	var failing []string
	edits := map[string][]func(*api.ServiceSpec){}
	for _, word := range words {
		switch name, value, _ := strings.Cut(word, "="); {
		case name[0] == '!':
			failing = append(failing, name[1:])
		case name == "PW":
			for _, service := range []string{"web", "worker"} {
				old := s.state.View().Secret(s.state.View().IDByName(model.Secrets, "shop_"+service+"_PW"))
				now, err := s.ops.UpdateSecret(s.ctx,
					&api.UpdateSecretRequest{SecretId: old.GetId(), SecretVersion: old.GetMeta().GetVersion(), Spec: variableSecret(service, value)})
				s.check(err)
				edits[service] = append(edits[service], fixture.WithContainer(func(c *api.ContainerSpec) { c.Secrets[0].SecretId = now.GetSecret().GetId() }))
			}
		case name == "replicas":
			edits["web"] = append(edits["web"], scaleTo(value))
		case name == "volume":
			edits["db"] = append(edits["db"], fixture.WithContainer(func(c *api.ContainerSpec) {
				c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: value, Target: "/data"}}
			}))
		default:
			edits[name] = append(edits[name], fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = imageOf(name, value) }))
		}
	}
	for _, name := range []string{"web", "worker", "migrate", "db"} {
		if len(edits[name]) > 0 {
			s.edit(name, func(spec *api.ServiceSpec) {
				for _, edit := range edits[name] {
					edit(spec)
				}
			})
		}
	}
	s.settle(failing...)
}

func (s *shop) rollBack(args []string) (err error) {
	options := &skepv1.RollbackOptions{Secrets: slices.Contains(args, "--secrets"), Jobs: slices.Contains(args, "--jobs")}
	options.Accept = slices.Contains(args, "--accept")
	var number uint64
	if len(args) > 1 {
		number, _ = strconv.ParseUint(args[1], 10, 64) // zero for a flag
	}
	if h := releases.NewHistory(s.ops); args[0] == "shop" {
		_, err = h.ReturnStackTo(s.ctx, &skepv1.ReturnStackToRequest{Stack: "shop", Number: number, Options: options})
	} else {
		id := s.state.View().IDByName(model.Services, args[0])
		_, err = h.ReturnTo(s.ctx, &skepv1.ReturnToRequest{ServiceId: id, Number: number, Options: options})
	}
	return err
}

// String returns the versions of web, worker, migrate and db, each with the value of its secret, its volume, and its
// replicas unless it has one.
func (s *shop) String() string {
	var parts []string
	for _, name := range []string{"web", "worker", "migrate", "db"} {
		c := s.service(name).GetSpec().GetTask().GetContainer()
		part := c.GetImage()[len(c.GetImage())-1:]
		for _, r := range c.GetSecrets() {
			part += string(s.state.View().Secret(r.GetSecretId()).GetSpec().GetData())
		}
		for _, m := range c.GetMounts() {
			part += m.GetSource()
		}
		if n := s.service(name).GetSpec().GetReplicated(); n != nil && n.GetReplicas() != 1 {
			part += fmt.Sprint("x", n.GetReplicas())
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, " ")
}

func TestRollbackPlan(t *testing.T) {
	const unchanged = "would change nothing"
	for _, c := range []struct{ name, commands, want, fails string }{
		{"a restart is skipped", "web=2; restart; rollback shop", "1a 1a 1 1", ""},
		{"also for a service", "web=2; restart; restart; rollback shop_web", "1a 1a 1 1", ""}, //nolint:dupword // two steps
		{"also one that has failed", "web=2; restart web; rollback shop", "1a 1a 1 1", ""},
		{"only a restart", "restart; rollback shop", "1a 1a 1 1", unchanged},
		{"only a restart that is paused", "restart web; rollback shop", "1a 1a 1 1", ""},
		{"a second rollback changes nothing", "web=2; web=3; rollback shop; rollback shop", "2a 1a 1 1", "as in `skep rollback shop 1`"},
		{
			"its example is not what runs", "web=2 migrate=2; web=3 migrate=3; rollback shop; rollback shop", "2a 1a 3 1",
			"as in `skep rollback shop 1`",
		},
		{"a number undoes it", "web=2; rollback shop; rollback shop 2", "2a 1a 1 1", ""},
		{"the last release that worked stays", "web=2" + strings.Repeat("; web=3 !web; web=4 !web", 8) + "; rollback shop", "2a 1a 1 1", ""},
		{"also for its service", "web=2" + strings.Repeat("; web=3 !web; web=4 !web", 8) + "; rollback shop_web", "2a 1a 1 1", ""},
		{"a bad release and then a bad value", "web=2; web=3 !web; PW=b !web; rollback shop", "2a 1a 1 1", ""},
		{"two bad values", "web=2; PW=b !web; PW=c !web; rollback shop", "2a 1a 1 1", ""},
		{"three", "web=2; PW=b !web; PW=c !web; PW=d !web; rollback shop", "2a 1a 1 1", ""},
		{"a bad value that seemed to work", "web=2; PW=b; PW=c; rollback shop 2 --secrets", "2a 1a 1 1", ""},
		{"a stack after one of its services", "web=2 worker=2; rollback shop_web; rollback shop", "1a 1a 1 1", ""},
		{"scaling is no release", "web=2; scale 3; rollback shop", "1ax3 1a 1 1", ""},
		{"also for a service", "web=2; scale 3; rollback shop_web", "1ax3 1a 1 1", ""},
		{"and no target", "scale 0; web=2 replicas=2; rollback shop", "1a 1a 1 1", ""},
		{"a number returns the replicas", "web=2; scale 3; rollback shop 1", "1a 1a 1 1", ""},
		{"those of a release return", "web=2 replicas=3; rollback shop", "1a 1a 1 1", ""},
		{"only scaling", "scale 3; rollback shop", "1ax3 1a 1 1", unchanged},
		{"a database keeps its volume", "web=3 volume=old; web=2 volume=new; rollback shop", "3a 1a 1 1new", ""},
		{"unless the user consents", "web=3 volume=old; web=2 volume=new; rollback shop --accept", "3a 1a 1 1old", ""},
		{"or it has never been ready", "web=3 volume=old; web=2 volume=new !db; rollback shop", "3a 1a 1 1old", ""},
		{"only a volume", "volume=old; volume=new; rollback shop_db", "1a 1a 1 1new", "--accept` rolls it back too"},
		{"advice goes back further", "web=2; web=3; advice; advice", "1a 1a 1 1", ""},
		{"a revision that runs", "web=2; rollback shop 1; rollback shop 1", "1a 1a 1 1", ""},

		{"values stay", "web=2 PW=b; rollback shop", "1b 1b 1 1", ""},
		{"and return on request", "web=2 PW=b; rollback shop --secrets", "1a 1a 1 1", ""},
		{
			"only values", "web=2; PW=b; rollback shop", "2b 1b 1 1",
			"run `skep rollback shop 2 --secrets`\nto roll back to the earlier release",
		},
		{"only values of a service", "web=2; PW=b; restart; rollback shop_web", "2b 1b 1 1", "run `skep rollback shop_web 1`"},
		{"only values, by number", "web=2; PW=b; rollback shop 2", "2b 1b 1 1", "shop_web_PW keeps its value; --secrets"},
		{"the first choice", "web=2; PW=b; rollback shop 2 --secrets", "2a 1a 1 1", ""},
		{"the second choice", "web=2; PW=b; rollback shop 1", "1b 1b 1 1", ""},
		{"advice for values", "web=2; PW=b; advice", "2a 1a 1 1", ""},
		{"advice for code and values", "web=2 PW=b; advice; advice", "1a 1a 1 1", ""},
		{"a value that has failed returns everywhere", "web=2; PW=b !worker; rollback shop", "2a 1a 1 1", ""},

		{"a migration stays", "web=2 migrate=2; rollback shop", "1a 1a 2 1", ""},
		{"also if the command is repeated", "web=2 migrate=2; rollback shop 1; rollback shop 1", "1a 1a 2 1", ""},
		{"and returns on request", "web=2 migrate=2; rollback shop --jobs", "1a 1a 1 1", ""},
		{"or by its label", "web=2 migrate=2; rerun; rollback shop 1", "1a 1a 1 1", ""},
		{"or if it is named", "web=2 migrate=2; rollback shop_migrate", "2a 1a 1 1", ""},
		{"only a failed migration", "web=2 migrate=2; migrate=3 !migrate; rollback shop", "2a 1a 3 1", "--jobs runs its earlier version"},

		{"a moved tag stays", "web=2 db=2; rollback shop", "1a 1a 1 2", ""},
		{"also if the command is repeated", "web=2 db=2; rollback shop 1; rollback shop 1", "1a 1a 1 2", ""},
		{"unless it has failed", "web=2 db=2 !db; rollback shop", "1a 1a 1 1", ""},
		{"or nothing else returns", "db=2; rollback shop", "1a 1a 1 1", ""},
		{"or if it is named", "web=2 db=2; rollback shop; rollback shop_db 1", "1a 1a 1 1", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newShop(t)
			err := s.play(c.commands)
			if (err != nil) != (c.fails != "") || !strings.Contains(fmt.Sprint(err), c.fails) || s.String() != c.want {
				t.Errorf("%s: the stack has %s, with the error %v; want %s and %q", c.commands, s, err, c.want, c.fails)
			}
		})
	}
}

func TestNoAdviceLeadsToWhatWasRolledBackFrom(t *testing.T) {
	for _, commands := range []string{"web=2 migrate=2; rollback shop", "PW=b; rollback shop --secrets", "migrate=2 !migrate"} {
		s := newShop(t)
		if s.check(s.play(commands)); s.advice() != "" {
			t.Errorf("after %s, the advice is %q", commands, s.advice())
		}
	}
}

func TestRollbackIsADeployment(t *testing.T) {
	s := newShop(t)
	s.check(s.play("web=2 worker=2 migrate=2"))
	bad := &skepv1.DeploymentSummary{Id: "bad", Stack: "shop", State: core.Deployed, Revision: 2}
	s.write(func(tx *store.Tx) error { return core.PutSummary(tx, rand.Reader, bad) })
	before := s.state.View().Index()
	s.check(s.rollBack([]string{"shop"}))
	if writes := s.state.View().Index() - before; writes != 1 {
		t.Errorf("the rollback took %d transactions", writes)
	}
	list := core.Summaries(s.state.View(), "shop")
	d, run := list[0], core.Find(s.state.View(), "shop", list[0].GetDeploymentId())
	if core.Title(d) != "rollback to revision 1" || d.GetState() != core.Deploying || d.GetWho() != "uid=0" || len(run.GetServices()) != 3 {
		t.Errorf("its summary is %v, and it waits for %v", d, run.GetServices())
	}
	if got := core.RollbackText(d); got != "not rolled back: shop_migrate (it is a job or a migration)" {
		t.Errorf("it says %q", got)
	}
	if got := core.StateText(list[1]); got != "deployed, undone" {
		t.Errorf("the deployment that it undoes is %s", got)
	}
	if events := notify.Events(s.state.View()); len(events) != 2 || !events[0].OfDeployment || !events[1].OfDeployment {
		t.Errorf("beside its verdict, these are announced: %v", events)
	}
	s.check(s.play("rollback shop 2 --jobs"))
	if got := core.StateText(core.SummaryOf(s.state.View(), "shop", "bad")); got != "deployed" {
		t.Errorf("the deployment that has returned is %s", got)
	}
}

func TestMigrationRunsAgain(t *testing.T) {
	const kept, replaced = "a rollback has kept it", "its data is from before its last run"
	for _, c := range []struct {
		// restores follow the commands. "old" is a backup from before the migration, and "new" one from after it.
		commands, restores, want string
		isProblem                bool
	}{
		{"web=2 migrate=2", "", "", false},
		{"web=2 migrate=2; rollback shop", "", kept, false},
		{"web=2 migrate=2; rollback shop_web", "", kept, false},
		{"web=2 migrate=2; rollback shop --jobs", "", "", false},
		{"web=2 migrate=2; web=3; rollback shop", "", "", false},
		{"web=2 migrate=2; rollback shop; web=3 migrate=3", "", "", false},
		{"web=2 migrate=2", "old", replaced, true},
		{"web=2 migrate=2", "new", "", false},
		{"web=2 migrate=2", "old revert", "", false},
		{"web=2 migrate=2", "old revert revert", replaced, true}, //nolint:dupword // two steps
		{"web=2 migrate=2", "old dismiss", "", false},
		{"web=2 migrate=2; rollback shop", "dismiss restart", "", false},
		{"web=2 migrate=2; rollback shop", "old", replaced, false}, // the code is as old as the data
	} {
		s := newShop(t)
		s.write(func(tx *store.Tx) error {
			return core.EditHistory(tx, rand.Reader, "shop", func(h *skepv1.DeploymentHistory) {
				h.Dependencies = []*skepv1.ServiceDependencies{{Service: "shop_web", DependsOn: []string{"shop_migrate"}}}
			})
		})
		dataTimes := map[string]time.Time{"old": time.Now()}
		s.check(s.play(c.commands))
		dataTimes["new"], dataTimes["revert"] = time.Now(), time.Now()
		for i, step := range strings.Fields(c.restores) {
			if step == "restart" {
				s.check(s.play(step))
				continue
			}
			transfer := &skepv1.VolumeTransfer{Id: fmt.Sprint(i), Slots: []*skepv1.Slot{{Service: "shop_db", Slot: 1}}}
			if step == "revert" {
				transfer.Reverts = fmt.Sprint(i - 1)
			}
			s.write(func(tx *store.Tx) error {
				if step == "dismiss" {
					return reruns.Dismiss(tx, rand.Reader, s.service("migrate"))
				}
				return reruns.NoteTransfer(tx, rand.Reader, transfer, dataTimes[step])
			})
		}
		got, isProblem := reruns.Of(s.state.View(), "shop")["shop_migrate"], len(reruns.MissingIn(s.state.View(), "shop")) > 0
		if got != c.want || isProblem != c.isProblem {
			t.Errorf("%s, then %q: got %q, and a problem: %t", c.commands, c.restores, got, isProblem)
		}
	}
}

func TestMigrationRunsOnNewVolume(t *testing.T) {
	const why = "a service that it depends on has a new volume"
	mount := func(source string) *api.Mount {
		return &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: "/" + source}
	}
	for name, c := range map[string]struct {
		service string
		mounts  []*api.Mount
		want    string
	}{
		"it is renamed":             {"db", []*api.Mount{mount("new")}, why},
		"it stays":                  {"db", []*api.Mount{mount("old")}, ""},
		"another is added":          {"db", []*api.Mount{mount("old"), mount("logs")}, ""},
		"it is of no dependency":    {"web", []*api.Mount{mount("new")}, ""},
		"the service is new too":    {"pg", []*api.Mount{mount("new")}, why},
		"only the service is new":   {"pg", []*api.Mount{mount("old")}, ""},
		"the dependency is further": {"worker", []*api.Mount{mount("new")}, why},
	} {
		s := newShop(t)
		s.check(s.play("volume=old"))
		s.write(func(tx *store.Tx) error {
			return core.EditHistory(tx, rand.Reader, "shop", func(h *skepv1.DeploymentHistory) {
				h.Dependencies = []*skepv1.ServiceDependencies{
					{Service: "shop_web", DependsOn: []string{"shop_migrate"}},
					{Service: "shop_migrate", DependsOn: []string{"shop_db", "shop_pg"}},
					{Service: "shop_db", DependsOn: []string{"shop_worker"}},
				}
			})
		})
		spec := model.Clone(cmp.Or(s.service(c.service), s.service("db")).GetSpec())
		spec.Annotations.Name, spec.GetTask().GetContainer().Mounts = "shop_"+c.service, c.mounts
		plan, err := releases.NewPlans(s.ops).PlanStack(s.ctx,
			&skepv1.PlanStackRequest{Stack: "shop", Services: fixture.Encoded(t, s.service("migrate").GetSpec(), spec)})
		s.check(err)
		if got := strings.TrimPrefix(plan.GetSteps()[0].GetNote(), "it is unchanged, but runs again, because "); got != c.want {
			t.Errorf("%s: the plan notes %q", name, got)
		}
		if s.service(c.service) == nil {
			_, err = s.ops.CreateService(s.ctx, &api.CreateServiceRequest{Spec: spec})
			s.check(err)
		} else {
			s.edit(c.service, func(have *api.ServiceSpec) { have.GetTask().GetContainer().Mounts = c.mounts })
		}
		s.settle()
		state := s.state.View()
		isRestored := reruns.WasRestored(state, s.service("migrate")) || len(reruns.MissingIn(state, "shop")) > 0
		if got := reruns.Of(state, "shop")["shop_migrate"]; got != c.want || isRestored {
			t.Errorf("%s: got %q, and it counts as a restore: %t", name, got, isRestored)
		}
		s.edit("migrate", func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ })
		if due := reruns.Of(s.state.View(), "shop"); len(due) > 0 {
			t.Errorf("%s: after its run, it is still due: %v", name, due)
		}
	}
}

func TestMigrationRunsAfterRelease(t *testing.T) {
	s := newShop(t)
	s.check(s.play("volume=data"))
	s.write(func(tx *store.Tx) error {
		lost := &skepv1.VolumeCopy{NodeId: "gone", Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}}}
		return errors.Join(oldslots.Put(tx, &skepv1.SlotVolumes{Service: "shop_db", Slot: 1, Stay: true, Current: lost}),
			core.EditHistory(tx, rand.Reader, "shop", func(h *skepv1.DeploymentHistory) {
				h.Dependencies = []*skepv1.ServiceDependencies{
					{Service: "shop_web", DependsOn: []string{"shop_migrate"}}, {Service: "shop_migrate", DependsOn: []string{"shop_db"}},
				}
			}))
	})
	s.write(func(tx *store.Tx) error {
		_, err := volumeops.Command{Tx: tx, Random: rand.Reader}.Release(&skepv1.SlotSelector{Service: "shop_db"})
		return err
	})
	if reruns.Of(s.state.View(), "shop")["shop_migrate"] == "" {
		t.Error("the migration does not run on the empty volume")
	}
}

func TestRollbackKeepsANewDatabase(t *testing.T) {
	for flags, wantKept := range map[string]bool{"": true, "--accept": false} {
		s := newShop(t)
		s.check(s.play("web=2"))
		spec := model.Clone(s.service("db").GetSpec())
		spec.Annotations.Name = "shop_pg"
		spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "new", Target: "/data"}}
		_, err := s.ops.CreateService(s.ctx, &api.CreateServiceRequest{Spec: spec})
		s.check(err)
		s.settle()
		s.check(s.play("rollback shop 1 " + flags))
		if isKept := s.service("pg") != nil; isKept != wantKept || s.String() != "1a 1a 1 1" {
			t.Errorf("with %q, the stack has %s, and the new database: %t", flags, s, isKept)
		}
	}
}
