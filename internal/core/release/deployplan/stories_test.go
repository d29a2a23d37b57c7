package deployplan_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deployer"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/deployplan"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs testdata/*.txt on the stack shop, with the leader's controllers and one node. The output has the
// messages of the deployment, its phase and its verdict. A task takes a second for each state, and its image decides
// the rest: crash and oom fail, late does so after a minute, sick never becomes healthy, and slow takes a minute for
// that. The commands are:
//
//	service KEY IMAGE [OPTION…]  sets a service in the files (see define); the image - deletes it
//	deploy [OPTION…]             submits the files: prune, planned, skip-backup, timeout=TIME, git, keep (spares cron)
//	given                        deploys them with prune, and prints only the verdict
//	wait TIME, elect             let time pass, and replace the leader
//	node STATE                   sets the state of the node
//	backup SNAPSHOT              ends the requested backup; - makes it fail
//	edit KEY, role ROLE          another client changes a service, or the role of the user
//	refuse KIND COUNT            the next writes fail as denied, invalid or unavailable
//	show                         prints the images of the services
func TestStories(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("testdata/*.txt")
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newStory(t)
				text, err := os.ReadFile(file)
				w.check(err)
				got := golden.Execute(string(text), w.execute)
				if golden.Updating() {
					w.check(os.WriteFile(file, []byte(got), 0o600))
				} else if diff := gocmp.Diff(strings.Split(string(text), "\n"), strings.Split(got, "\n")); diff != "" {
					t.Errorf("-script +outcome; go test -update rewrites it:\n%s", diff)
				}
			})
		})
	}
}

type story struct {
	*testing.T

	state  *replica.Memory
	ops    *ops.Ops
	resign func()
	// files has the words of each service, and written those of its last write, by name.
	files   [][]string
	written map[string]string
	// summary is the ID of the last one, and shown what has been printed of it.
	summary  string
	shown    []string
	refusals []model.Kind
	out      []string
}

func newStory(t *testing.T) *story {
	t.Helper()
	node := fixture.SkepNode("n1", api.NodeRole_WORKER, "9.0.0", fmt.Sprint(feature.LevelNewest))
	node.Spec.Annotations, node.Status.Addr = new(api.Annotations), "192.0.2.1"
	w := &story{T: t, state: fixture.NewState(t, node), written: map[string]string{}, resign: func() {}}
	w.ops = ops.New(ops.Config{State: w.state, Membership: fixture.Members{}, Random: rand.Reader})
	w.write(func(tx *store.Tx) error {
		return errors.Join(tx.Create(fixture.Overlay("front", "front")),
			routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpPort: 80, HttpsPort: 443}),
			backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"}))
	})
	w.setRole("operator")
	w.elect()
	t.Cleanup(func() { w.resign() })
	return w
}

func (w *story) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *story) write(change func(*store.Tx) error) {
	w.Helper()
	_, err := w.state.Update(w.Context(), change)
	w.check(err)
	synctest.Wait()
}

func (w *story) elect() {
	w.resign()
	var term sync.WaitGroup
	ctx, cancel := context.WithCancel(w.Context())
	m := manager.New(manager.Config{State: w.state, NodeID: "n1", Bootstrap: &manager.Bootstrap{ClusterID: "c", RootCA: new(api.RootCA)}})
	term.Go(func() { _ = m.RunTerm(ctx) })
	synctest.Wait()
	term.Go(func() {
		_ = deployer.Deployer{State: w.state, Services: w, Log: slog.New(slog.DiscardHandler)}.Run(ctx)
	})
	w.resign = func() { cancel(); term.Wait() }
}

func (w *story) setRole(role string) {
	w.write(func(tx *store.Tx) error {
		return users.Put(tx, rand.Reader, &skepv1.User{Name: "anna", Role: role, Certificates: []*skepv1.UserCertificate{{Digest: "anna"}}})
	})
}

func (w *story) service(key string) *api.Service {
	service, _ := w.state.View().Named(model.Services, "shop_"+key).(*api.Service)
	return service
}

func (w *story) execute(_ int, words []string) []string {
	w.out = nil
	switch args := words[1:]; words[0] {
	case "service":
		w.files = slices.DeleteFunc(w.files, func(other []string) bool { return other[0] == args[0] })
		if args[1] != "-" {
			w.files = append(w.files, args)
		}
	case "deploy":
		w.deploy(args)
	case "given":
		w.deploy([]string{"prune"})
		w.wait(time.Minute)
		w.report()
		return w.out[len(w.out)-1:]
	case "wait":
		d, err := time.ParseDuration(args[0])
		w.check(err)
		w.wait(d)
	case "elect":
		w.elect()
	case "node":
		n := model.Clone(w.state.View().Node("n1"))
		n.Status.State = api.NodeStatus_State(api.NodeStatus_State_value[args[0]])
		w.write(func(tx *store.Tx) error { return tx.Update(n) })
	case "backup":
		status := backups.List(w.state.View())[0]
		result := &skepv1.BackupResult{Snapshot: args[0], StartedAt: timestamppb.Now(), EndedAt: timestamppb.Now()}
		result.Requests = status.GetBackupsRequested()
		if args[0] == "-" {
			result.Error = "the target is full"
		}
		status.Last, w.out = result, []string{fmt.Sprint("requests so far: ", status.GetBackupsRequested())}
		w.write(func(tx *store.Tx) error { return backups.Put(tx, rand.Reader, status) })
	case "edit":
		s := model.Clone(w.service(args[0]))
		s.Spec.Annotations.Labels["edited"] = "true"
		_, err := w.ops.UpdateService(fixture.As(w.Context(), "anna"),
			&api.UpdateServiceRequest{ServiceId: s.GetId(), ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec()})
		w.check(err)
	case "role":
		w.setRole(args[0])
	case "refuse":
		count, _ := strconv.Atoi(args[1])
		kind := map[string]model.Kind{"denied": model.Denied, "invalid": model.Invalid, "unavailable": model.Unavailable}[args[0]]
		w.refusals = slices.Repeat([]model.Kind{kind}, count)
	case "show":
		for s := range w.state.View().ServicesOfStack("shop") {
			route := s.GetSpec().GetAnnotations().GetLabels()[routes.Label]
			w.out = append(w.out, strings.TrimSpace(model.NameOf(s)+" "+s.GetSpec().GetTask().GetContainer().GetImage()+" "+route))
		}
		slices.Sort(w.out)
	default:
		w.Fatalf("unknown command %s", words[0])
	}
	time.Sleep(300 * time.Millisecond) // for the deployer's next observation
	synctest.Wait()
	w.report()
	return w.out
}

// define converts the words of a service. Its options are job, big, volume, route, rollback (the failure action),
// env=VARIABLE, skep.LABEL=VALUE, and the dependencies after=KEY, completed=KEY and optional=KEY.
func (w *story) define(words []string) *skepv1.ServiceDefinition {
	name, have := "shop_"+words[0], w.service(words[0])
	d := &skepv1.ServiceDefinition{Name: name, Key: words[0], Replaces: deployments.SpecDigest(have)}
	d.Unchanged = w.written[name] == fmt.Sprint(words) && have.GetSpec().GetTask().GetContainer().GetImage() == words[1]
	spec := fixture.ShopService(name, words[1], 1)
	spec.Task.Networks, spec.Annotations.Labels[workload.DefaultsLabel] = nil, "1.2"
	container := spec.GetTask().GetContainer()
	for _, option := range words[2:] {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "job":
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		case "big":
			container.Env = []string{"A=" + strings.Repeat("x", 100<<10), "B=" + strings.Repeat("x", 100<<10), "C=" + strings.Repeat("x", 100<<10)}
		case "env":
			container.Env = []string{value}
		case "volume":
			container.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_data", Target: "/data"}}
		case "route":
			spec.Annotations.Labels[routes.Label] = "shop.example.test=80"
			spec.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "front"}}
		case "rollback":
			spec.Update = &api.UpdateConfig{Parallelism: 1, FailureAction: api.UpdateConfig_ROLLBACK}
		case "after", "completed", "optional":
			d.Dependencies = append(d.Dependencies,
				&skepv1.ServiceDefinition_Dependency{Name: "shop_" + value, Completes: key == "completed", Optional: key == "optional"})
		default:
			spec.Annotations.Labels[key] = value
		}
	}
	d.Spec, _ = proto.Marshal(spec)
	return d
}

func (w *story) deploy(options []string) {
	has := func(option string) bool { return slices.Contains(options, option) }
	o := &skepv1.DeploymentOptions{Prune: has("prune"), Overwrite: !has("planned"), SkipBackup: has("skip-backup")}
	if has("keep") {
		o.Keep = []string{"shop_cron"}
	}
	if _, limit, ok := strings.Cut(strings.Join(options, " "), "timeout="); ok {
		d, _ := time.ParseDuration(limit)
		o.Timeout = durationpb.New(d)
	}
	req := &skepv1.StartDeploymentRequest{Stack: "shop", Digest: rand.Text(), Options: o}
	for _, words := range w.files {
		req.Definitions = append(req.Definitions, w.define(words))
		req.Services = append(req.Services, &skepv1.DeploymentService{Name: "shop_" + words[0]})
	}
	ctx := fixture.As(w.Context(), "anna")
	if has("git") {
		ctx = wire.WithPrincipal(ctx, &skepv1.Person{Who: gitsource.JobName("shop"), Role: "operator"})
	}
	w.resign() // so that the summary has its commit first
	resp, err := releases.NewDeployments(w.state, rand.Reader).StartDeployment(ctx, req)
	w.check(err)
	w.summary, w.shown = resp.GetSummaryId(), nil
	if parts := deployments.Records().Get(w.state.View(), "shop").GetParts(); parts > 1 {
		w.out = append(w.out, fmt.Sprint("parts: ", parts))
	}
	if has("git") {
		w.write(func(tx *store.Tx) error {
			summary := deployments.SummaryOf(tx.Snapshot(), "shop", w.summary)
			summary.Commit = &skepv1.GitCommit{Id: strings.Repeat("c", 40)}
			record := &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, RollsBack: true}
			return errors.Join(deployments.PutSummary(tx, rand.Reader, summary), gitsource.Records().Put(tx, rand.Reader, "shop", record))
		})
	}
	w.elect()
}

// WriteService implements deployer.Services.
func (w *story) WriteService(ctx context.Context, run *skepv1.Deployment, write *deployplan.Write) (_ []string, err error) {
	if len(w.refusals) > 0 {
		err, w.refusals = model.Errorf(w.refusals[0], "not now"), w.refusals[1:]
		return nil, err
	}
	person, id := proto.CloneOf(run.GetPerson()), write.Service.GetId()
	person.Deployment = run.GetId()
	switch ctx = wire.WithPrincipal(ctx, person); write.Operation {
	case deployplan.Create:
		_, err = w.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: write.Spec})
	case deployplan.Remove:
		_, err = w.ops.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: id})
	default:
		_, err = w.ops.UpdateService(ctx,
			&api.UpdateServiceRequest{ServiceId: id, ServiceVersion: write.Service.GetMeta().GetVersion(), Spec: write.Spec})
	}
	if at := slices.IndexFunc(w.files, func(words []string) bool { return "shop_"+words[0] == write.Name }); at >= 0 {
		w.written[write.Name] = fmt.Sprint(w.files[at])
	}
	return nil, wire.FromStatus(err)
}

// wait plays the agent of the node.
func (w *story) wait(d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second + time.Microsecond) // so that no timer of the deployer fires at the same instant
		synctest.Wait()
		w.write(func(tx *store.Tx) (err error) {
			for _, t := range slices.Collect(tx.Snapshot().Tasks()) {
				if status := nextStatus(t); status != nil {
					t, status.Timestamp, status.AppliedAt = model.CopyTask(t), timestamppb.Now(), timestamppb.Now()
					t.Status = status
					err = cmp.Or(err, tx.Update(t))
				}
			}
			return err
		})
	}
}

// nextStatus returns what the node reports next about a task, or nil.
func nextStatus(t *api.Task) *api.TaskStatus {
	state, next := t.GetStatus().GetState(), new(api.TaskStatus)
	switch image, _, _ := strings.Cut(t.GetSpec().GetContainer().GetImage(), ":"); {
	case state < api.TaskState_ASSIGNED || model.Terminal(state):
		return nil
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN:
		next.State = api.TaskState_SHUTDOWN
	case state < api.TaskState_READY:
		next.State = api.TaskState_READY
	case state == api.TaskState_READY && t.GetDesiredState() >= api.TaskState_RUNNING:
		next.State = api.TaskState_STARTING
	case state == api.TaskState_STARTING && image == "late" && time.Since(model.StatusTime(t)) < time.Minute:
		return nil
	case state == api.TaskState_STARTING && (image == "crash" || image == "oom" || image == "late"):
		exit := lifecycle.Exit{Code: 1}
		if image == "oom" {
			exit = lifecycle.Exit{Code: 137, OOMKilled: true}
		}
		state, text := exit.Status()
		next.State = state
		reason.SetError(next, text, exit.Reason())
	case state == api.TaskState_STARTING && image != "sick" && (image != "slow" || time.Since(model.StatusTime(t)) >= time.Minute):
		next.State = api.TaskState_RUNNING
	case state == api.TaskState_RUNNING && t.GetJobIteration() != nil:
		next.State = api.TaskState_COMPLETE
	default:
		return nil
	}
	return next
}

var randomID = regexp.MustCompile(`\b[0-9a-z]{25}\b`)

// report prints what is new about the last deployment.
func (w *story) report() {
	summary := deployments.SummaryOf(w.state.View(), "shop", w.summary)
	run := deployments.Find(w.state.View(), "shop", summary.GetDeploymentId())
	var lines []string
	for _, m := range run.GetMessages() {
		lines = append(lines, m.GetText())
	}
	if summary != nil {
		text := deployments.RollbackText(summary)
		if summary.GetError() != "" {
			text = deployments.Explain(summary)
		}
		lines = append(lines, strings.TrimSpace(fmt.Sprint("[", run.GetPhase(), " ", summary.GetState(), "] ", text)))
	}
	for i, text := range lines {
		isShown := i < len(w.shown) && w.shown[i] == text || i == len(lines)-1 && slices.Contains(w.shown, text)
		if !isShown {
			w.out = append(w.out, strings.Split(randomID.ReplaceAllString(text, "ID"), "\n")...)
		}
	}
	w.shown = lines
}
