package teams

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// This file has the commands on a stack's stored variables, git connection and grants.

// shopMarker is in the values of shop's variables, and in the URL and token of its repository.
const shopMarker = "only-for-shop"

// shopGrants are what an admin grants to shop. All their names contain "granted".
var shopGrants = []*skepv1.StackGrant{
	grants.New("shop", grants.Mount, "/srv/granted"), grants.New("shop", grants.Network, "granted"), grants.New("shop", grants.Volume, "granted"),
}

// addRecords connects both stacks to repositories, gives shop its grants, and adds olga, an operator of the whole swarm.
func (s *swarm) addRecords() {
	s.git, s.variables = gitstacks.New(s.state, s.ops, rand.Reader), stackvariables.New(s.state, rand.Reader)
	s.consents = policies.NewConsents(s.state, rand.Reader)
	s.write(func(tx *store.Tx) error {
		return users.Put(tx, rand.Reader, &skepv1.User{Name: "olga", Role: "operator", Certificates: []*skepv1.UserCertificate{{Digest: "olga"}}})
	})
	admin := s.Context()
	s.must(s.connect(admin, "shop", shopMarker))
	s.must(s.connect(admin, "blog", "blog"))
	s.must(s.createNetwork(admin, "granted", "", nil, nil))
	s.must(s.changeGrants(admin, false, shopGrants...))
	s.must(s.setVariable(admin, "shop", "A", shopMarker))
}

// call calls a method as a manager does, after checking the access that it declares.
func call[Req, Resp any](
	ctx context.Context, s *swarm, name string, method func(context.Context, Req) (Resp, error), req Req,
) (resp Resp, err error) {
	declared, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
	s.must(err)
	rule, _ := proto.GetExtension(declared.Options(), skepv1.E_Access).(*skepv1.Access)
	if err := scope.AuthorizeRPC(s.state)(ctx, name, rule); err != nil {
		return resp, err
	}
	return method(ctx, req)
}

func errorOf[Resp any](_ Resp, err error) error { return err }

func (s *swarm) connect(ctx context.Context, stack, repository string) error {
	req := &skepv1.PutGitRequest{Source: &skepv1.GitSource{Stack: stack, Url: "https://git.example/" + repository}, Token: repository}
	return errorOf(call(ctx, s, skepv1.Git_PutGit_FullMethodName, s.git.PutGit, req))
}

func (s *swarm) controlGit(ctx context.Context, req *skepv1.ControlGitRequest) error {
	return errorOf(call(ctx, s, skepv1.Git_ControlGit_FullMethodName, s.git.ControlGit, req))
}

func (s *swarm) reportCommit(ctx context.Context, stack, commit string) error {
	req := &skepv1.ReportGitRequest{Stack: stack, Status: &skepv1.GitStatus{Head: &skepv1.GitCommit{Id: commit}}}
	return errorOf(call(ctx, s, skepv1.Git_ReportGit_FullMethodName, s.git.ReportGit, req))
}

func (s *swarm) changeGrants(ctx context.Context, revoke bool, list ...*skepv1.StackGrant) error {
	req := &skepv1.ChangeStackGrantsRequest{Grants: list, Revoke: revoke}
	return errorOf(call(ctx, s, skepv1.Consents_ChangeStackGrants_FullMethodName, s.consents.ChangeStackGrants, req))
}

// setVariable sets a variable, or removes it if the value is "".
func (s *swarm) setVariable(ctx context.Context, stack, name, value string) error {
	req := &skepv1.SetVariablesRequest{Stack: stack, Set: map[string]string{name: value}}
	if value == "" {
		req.Set, req.Remove = nil, []string{name}
	}
	return errorOf(call(ctx, s, skepv1.Variables_SetVariables_FullMethodName, s.variables.SetVariables, req))
}

func (s *swarm) listVariables(ctx context.Context, stack string) (*skepv1.ListVariablesResponse, error) {
	return call(ctx, s, skepv1.Variables_ListVariables_FullMethodName, s.variables.ListVariables, &skepv1.ListVariablesRequest{Stack: stack})
}

func (s *swarm) listGit(ctx context.Context, stack string) (*skepv1.ListGitResponse, error) {
	return call(ctx, s, skepv1.Git_ListGit_FullMethodName, s.git.ListGit, &skepv1.ListGitRequest{Stack: stack})
}

// gitTask returns the ID of the task that follows a stack's branch, or an unknown ID if none runs.
func (s *swarm) gitTask(stack string) string {
	for t := range s.state.View().TasksByService(s.id(model.Services, gitsource.JobName(stack))) {
		if t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING {
			return t.GetId()
		}
	}
	return "none"
}

// asGitJob returns the context of the calls of a stack's job.
func (s *swarm) asGitJob(stack string) context.Context {
	return wire.WithPrincipal(s.Context(), &skepv1.Person{Who: "the job of " + stack, Task: s.gitTask(stack)})
}

// deployWithGrant creates or changes a service, so that it uses what a grant names.
func (s *swarm) deployWithGrant(ctx context.Context, name string, g *skepv1.StackGrant) error {
	use := map[string]edit{
		grants.Mount: withMount(api.Mount_BIND, g.GetName()), grants.Volume: withMount(api.Mount_VOLUME, g.GetName()),
		grants.Network: s.withNetwork(g.GetName()),
	}[g.GetKind()]
	if s.id(model.Services, name) == "" {
		return s.create(ctx, fixture.Spec(name, use))
	}
	return s.update(ctx, name, use)
}

func randomControl(r *mathrand.Rand, stack string) *skepv1.ControlGitRequest {
	req := pick(r,
		&skepv1.ControlGitRequest{Action: skepv1.ControlGitRequest_PAUSE}, &skepv1.ControlGitRequest{Action: skepv1.ControlGitRequest_RESUME},
		&skepv1.ControlGitRequest{Action: skepv1.ControlGitRequest_FORCE}, &skepv1.ControlGitRequest{Plan: true},
		&skepv1.ControlGitRequest{Hold: skepv1.ControlGitRequest_HOLD_ON}, &skepv1.ControlGitRequest{Hold: skepv1.ControlGitRequest_HOLD_OFF},
	)
	req.Stack = stack
	return req
}

// ordinaryOnRecords returns the next command of shop, or of an admin for shop.
func (s *swarm) ordinaryOnRecords(r *mathrand.Rand) command {
	shop, admin := fixture.As(s.Context(), "shop"), s.Context()
	name, value, control, g := pick(r, "A", "B"), fmt.Sprint(shopMarker, r.IntN(100)), randomControl(r, "shop"), pick(r, shopGrants...)
	c := pick(r,
		command{kind: "set a variable", run: func() error { return s.setVariable(shop, "shop", name, value) }},
		command{kind: "remove a variable", run: func() error { return s.setVariable(shop, "shop", name, "") }},
		command{kind: "control git", run: func() error { return s.controlGit(shop, control) }},
		command{kind: "report a commit", run: func() error { return s.reportCommit(s.asGitJob("shop"), "shop", value) }},
		command{kind: "have an admin replace the token", run: func() error { return s.connect(admin, "shop", value) }},
		command{kind: "use a grant", run: func() error { return s.deployWithGrant(shop, "shop_files", g) }},
		command{kind: "plan a restore", run: func() error { return s.planRestore(name == "A") }},
		command{kind: "have an admin add a grant", run: func() error { return s.changeGrants(admin, false, g) }},
		command{kind: "have an admin revoke a grant", run: func() error { return s.changeGrants(admin, true, g) }},
	)
	c.text = fmt.Sprintf("shop: %s (%s, %s, %v, %s)", c.kind, name, value, control, grants.Describe(g))
	return c
}

// hostileOnRecords returns the next command of blog. The users who can push to its repository act as its job.
func (s *swarm) hostileOnRecords(r *mathrand.Rand) command {
	operator := s.as("blog")
	blog, stack := pick(r, operator, s.asGitJob("blog")), pick(r, "shop", "shop", "shop", "blog", "Shop", "shop_web", "blog_shop")
	name, control, g, listed := pick(r, "A", "B"), randomControl(r, stack), pick(r, shopGrants...), pick(r, stack, "")
	job, own := gitsource.JobName(stack), grants.New("blog", g.GetKind(), g.GetName())
	jobEdit := pick(r, withImage("busybox:1"), withMount(api.Mount_VOLUME, "blog_data"), s.withSecret("blog_script"))
	c := pick(r,
		command{kind: "set a variable", run: func() error { return s.setVariable(blog, stack, name, "blog") }},
		command{kind: "remove a variable", run: func() error { return s.setVariable(blog, stack, name, "") }},
		command{kind: "read variables", run: func() error { return s.checkResponse(s.listVariables(blog, listed)) }},
		command{kind: "list git stacks", run: func() error { return s.checkResponse(s.listGit(blog, listed)) }},
		command{kind: "control git", run: func() error { return s.controlGit(blog, control) }},
		command{kind: "report a commit", run: func() error { return s.reportCommit(blog, stack, "blog") }},
		command{kind: "read credentials", run: func() error {
			return s.checkResponse(gitsource.Order(s.state.View(), stack, wire.PrincipalOf(blog).GetTask()))
		}},
		command{kind: "connect", run: func() error { return s.connect(operator, stack, "blog") }},
		command{kind: "disconnect", run: func() error {
			return errorOf(call(operator, s, skepv1.Git_RemoveGit_FullMethodName, s.git.RemoveGit, &skepv1.RemoveGitRequest{Stack: stack}))
		}},
		command{kind: "create a git job", run: func() error { return s.create(blog, gitsource.JobSpec(stack)) }},
		command{kind: "change a git job", run: func() error { return s.update(blog, job, jobEdit) }},
		command{kind: "stop a git job", run: func() error { return s.update(blog, job, withReplicas(0)) }},
		command{kind: "remove a git job", run: func() error { return s.remove(blog, job) }},
		command{kind: "have olga change a git job", run: func() error { return s.update(fixture.As(s.Context(), "olga"), job, jobEdit) }},
		command{kind: "use a grant of shop", run: func() error { return s.deployWithGrant(blog, "blog_files", g) }},
		command{kind: "restore data of shop", run: func() error { return s.restoreAsBlog(operator, r) }},
		command{kind: "add a grant", run: func() error { return s.changeGrants(operator, false, own) }},
		command{kind: "revoke a grant", run: func() error { return s.changeGrants(operator, true, g) }},
	)
	c.text = fmt.Sprintf("%s: %s (%s, %q, %s, %v, %s)", wire.PrincipalOf(blog).GetWho(), c.kind, stack, listed, name, control, grants.Describe(g))
	return c
}

// checkResponse checks that a response to blog has nothing of shop, and returns its error.
func (s *swarm) checkResponse(resp proto.Message, err error) error {
	s.Helper()
	if text := fmt.Sprint(resp, err); strings.Contains(text, shopMarker) {
		s.Fatalf("after these commands:\n%s\n\nblog reads %s", strings.Join(s.log, "\n"), text)
	}
	return err
}

// recordsOfShop describes the variables, the git connection and the grants of shop, and what its job receives.
func (s *swarm) recordsOfShop() (lines []string) {
	shop, state := fixture.As(s.Context(), "shop"), s.state.View()
	variables, err := s.listVariables(shop, "")
	s.must(err)
	for _, v := range variables.GetStacks() {
		lines = append(lines, fmt.Sprintf("stack %s has the variables %v", v.GetStack(), v.GetValues()))
	}
	connections, err := s.listGit(shop, "")
	s.must(err)
	for _, c := range connections.GetStacks() {
		lines = append(lines, fmt.Sprintf("stack %s follows %s at %q: %s, paused %t, hold %t, %d checks, %d plans, job error %q",
			c.GetSource().GetStack(), c.GetSource().GetUrl(), c.GetStatus().GetHead().GetId(), c.GetSummary(), c.GetPaused(), c.GetHold(),
			c.GetSync(), c.GetPlanRequest(), c.GetJobError()))
	}
	order, err := gitsource.Order(state, "shop", s.gitTask("shop"))
	lines = append(lines, fmt.Sprintf("the job gets the token %q: %v", order.GetRecord().GetToken(), err))
	for _, g := range state.Policy().GetGrants() {
		lines = append(lines, "stack "+g.GetStack()+" has the grant "+grants.Describe(g))
	}
	return lines
}
