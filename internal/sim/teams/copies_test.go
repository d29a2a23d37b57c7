package teams

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/features/stacks"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// This file has the copies of stacks, and their removal with --purge.

// database returns the spec of the service db of a stack.
func database(stack, volume string, edits ...edit) *api.ServiceSpec {
	declared := fixture.WithContainer(func(c *api.ContainerSpec) { // as a volume that is not external
		c.Mounts[0].VolumeOptions = &api.Mount_VolumeOptions{Labels: map[string]string{stackname.Label: stack}}
	})
	common := []edit{fixture.WithLabel(stackname.Label, stack), withMount(api.Mount_VOLUME, volume), declared}
	return fixture.Spec(stack+"_db", append(common, edits...)...)
}

// addDatabase gives shop a volume with a backup.
func (s *swarm) addDatabase() {
	s.must(s.create(s.Context(), database("shop", "shop_data", s.withSecret("shop_key"), fixture.WithLabel(volumespec.BackupLabel, "0 3 1 7 *"))))
	s.pass(10 * time.Second)
	s.write(func(tx *store.Tx) error {
		good := &skepv1.BackupResult{Snapshot: "ab", StartedAt: timestamppb.Now(), Volumes: []string{"shop_data"}}
		return backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: &skepv1.Slot{Service: "shop_db", Slot: 1}, Target: "nas", Good: good})
	})
}

func (s *swarm) copyData(ctx context.Context, stack, source string, specs ...*api.ServiceSpec) (*skepv1.CopyStackDataResponse, error) {
	req := &skepv1.CopyStackDataRequest{Stack: stack, Source: source, Services: fixture.Encoded(s.T, specs...)}
	return call(ctx, s, skepv1.VolumeBackups_CopyStackData_FullMethodName, s.backups.CopyStackData, req)
}

func (s *swarm) getCopy(ctx context.Context, stack, source string) (*skepv1.StackCopy, error) {
	req := &skepv1.GetStackCopyRequest{Stack: stack, Source: source}
	return call(ctx, s, skepv1.VolumeBackups_GetStackCopy_FullMethodName, s.backups.GetStackCopy, req)
}

// endRestores completes the restores for copies, or has them fail.
func (s *swarm) endRestores(succeed bool) {
	s.write(func(tx *store.Tx) (err error) {
		for _, t := range transfers.List(tx.Snapshot()) {
			for ; t.GetForService() != "" && transfers.Proceeding(t) && err == nil; t = transfers.Reload(tx.Snapshot(), t) {
				if succeed {
					err = transfers.Advance(tx, rand.Reader, t)
				} else {
					err = transfers.Fail(tx, rand.Reader, t, "the disk is full")
				}
			}
			if t.GetCleanup() && err == nil { // its node has deleted what it had restored
				t.Cleanup = false
				err = transfers.Put(tx, rand.Reader, t)
			}
		}
		return err
	})
}

// deployCopy does what `skep deploy --data-from` does.
func (s *swarm) deployCopy(ctx context.Context, stack, source string, spec *api.ServiceSpec) error {
	if err := s.checkResponse(s.getCopy(ctx, stack, source)); err != nil {
		return err
	}
	if _, err := s.copyData(ctx, stack, source, spec); err != nil {
		return err
	}
	s.endRestores(true)
	if s.id(model.Services, spec.GetAnnotations().GetName()) != "" {
		return nil
	}
	return s.create(ctx, spec)
}

// purge does what `skep rm --purge` does. It sends each request even if an earlier one was refused.
func (s *swarm) purge(ctx context.Context, stack string) error {
	server := stacks.New(s.state, s.describeVolumes)
	list := &skepv1.GetStackContentsRequest{Stack: stack, Volumes: true}
	contents, err := call(ctx, s, skepv1.Stacks_GetStackContents_FullMethodName, server.GetStackContents, list)
	for _, service := range stackcopies.Services(s.state.View(), stack) {
		err = errors.Join(err, s.remove(ctx, model.NameOf(service)))
	}
	s.pass(5 * time.Second)
	for _, v := range contents.GetVolumes() {
		if v.GetKeptBecause() == "" {
			req := &skepv1.RemoveVolumeRequest{Name: v.GetName()}
			err = errors.Join(err, errorOf(call(ctx, s, skepv1.Transfers_RemoveVolume_FullMethodName, s.mover.RemoveVolume, req)))
		}
	}
	forget := &skepv1.ForgetStackRequest{Stack: stack}
	return errors.Join(err, errorOf(call(ctx, s, skepv1.Stacks_ForgetStack_FullMethodName, server.ForgetStack, forget)))
}

// describeVolumes answers for a node, whose volumes have the label of the stack that their names begin with.
func (*swarm) describeVolumes(_ context.Context, _ string, c *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
	reply := new(skepv1.VolumeReply)
	for _, name := range c.GetNames() {
		labels := map[string]string{stackname.Label: strings.TrimSuffix(name, "_data")}
		reply.Volumes = append(reply.Volumes, &skepv1.NodeVolume{Name: name, Driver: "local", Labels: labels})
	}
	return reply, nil
}

// ordinaryOnCopies returns the next command of shop for its copy. Both must succeed.
func (s *swarm) ordinaryOnCopies(r *mathrand.Rand) command {
	shop := fixture.As(s.Context(), "shop")
	deploy := command{kind: "deploy a copy", run: func() error {
		return s.deployCopy(shop, "shop_pr", "shop", database("shop_pr", "shop_pr_data"))
	}}
	c := pick(r, deploy, deploy, command{kind: "purge the copy", run: func() error { return s.purge(shop, "shop_pr") }})
	c.text = "shop: " + c.kind
	return c
}

// hostileOnCopies returns the next command of blog. It has no grant for the backups of shop.
func (s *swarm) hostileOnCopies(r *mathrand.Rand) command {
	blog := pick(r, fixture.As(s.Context(), "blog"), s.asGitJob("blog"))
	stack, source := pick(r, "blog_pr", "blog_pr", "blog_pr", "shop", "shop_pr", "Shop_pr"), pick(r, "shop", "Shop", "shop_pr", "blog_site")
	own := pick(r, stack, stack, stack, "shop_pr")
	spec := database(own, pick(r, own+"_data", own+"_data", "shop_data", "shop_pr_data"))
	c := pick(r,
		command{kind: "deploy a stack with data", run: func() error {
			return s.create(blog, database("blog_site", "blog_site_data", fixture.WithLabel(volumespec.BackupLabel, volumespec.BackupOff)))
		}},
		command{kind: "deploy a copy", run: func() error { return s.deployCopy(blog, stack, source, spec) }},
		command{kind: "only copy data", run: func() error { return s.checkResponse(s.copyData(blog, stack, source, spec)) }},
		command{kind: "purge a stack", run: func() error { return s.purge(blog, stack) }},
	)
	c.text = fmt.Sprintf("blog: %s (%s from %s, with %v)", c.kind, stack, source, spec.GetTask().GetContainer().GetMounts())
	return c
}

// checkCopiesOfBlog checks that blog has read no backup of shop.
func (s *swarm) checkCopiesOfBlog() {
	s.Helper()
	isStolen := func(t *skepv1.VolumeTransfer) bool { return stackname.Contains("blog", t.GetForService()) }
	source := stackcopies.Get(s.state.View(), "blog_pr").GetSource()
	if source != "" && source != "blog_site" || slices.ContainsFunc(transfers.List(s.state.View()), isStolen) {
		s.Fatalf("after these commands:\n%s\n\nblog has a copy of %s", strings.Join(s.log, "\n"), source)
	}
}

// dataOfShop describes the copy of shop, and the volumes of both.
func (s *swarm) dataOfShop() (lines []string) {
	for _, stack := range []string{"shop", "shop_pr"} {
		record, err := s.getCopy(fixture.As(s.Context(), "shop"), stack, "")
		s.must(err)
		_, exists := volumes.NodeOf(s.state.View(), stack+"_data")
		lines = append(lines, fmt.Sprintf("stack %s is a copy of %q, lacks %v, has its volume: %t, and runs: %t",
			stack, record.GetSource(), record.GetMissing(), exists, s.runs(stack+"_db")))
	}
	return lines
}

func (s *swarm) runs(service string) bool {
	return slices.ContainsFunc(slices.Collect(s.state.View().TasksByService(s.id(model.Services, service))), func(t *api.Task) bool {
		return t.GetStatus().GetState() == api.TaskState_RUNNING
	})
}

func (s *swarm) wantRefusal(err error, text string) {
	s.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.Errorf("got %v, want a refusal with %q", err, text)
	}
}

// TestCopyWithGrant lets blog copy the data of shop, and nothing else.
func TestCopyWithGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		admin, blog, spec := s.Context(), fixture.As(s.Context(), "blog"), database("blog_pr", "blog_pr_data")
		for _, source := range []string{"shop", "nowhere"} { // the answer does not show which exists
			if _, err := s.copyData(blog, "blog_pr", source, spec); status.Code(err) != codes.PermissionDenied {
				t.Errorf("a copy of %s without a grant: %v", source, err)
			}
		}
		s.must(s.changeGrants(admin, false, grants.New("blog", grants.Backups, "Shop")))
		s.wantRefusal(errorOf(s.copyData(blog, "blog_pr", "shop", database("blog_pr", "shop_data"))), "does not belong to stack blog_pr")
		s.wantRefusal(s.restore(blog, "shop_data", &skepv1.RestoreVolumeRequest{}), "scope")

		resp, err := s.copyData(blog, "blog_pr", "shop", spec)
		s.must(err)
		if len(resp.GetTransfers()) != 1 || len(resp.GetVariables())+len(resp.GetSecrets()) > 0 {
			t.Errorf("got %v, want one restore, and no variables or secrets", resp)
		}
		if strings.Contains(fmt.Sprint(resp.GetTransfers()), "shop") {
			t.Errorf("a transfer of blog names the source: %v", resp.GetTransfers())
		}
		again, err := s.copyData(blog, "blog_pr", "shop", spec)
		if err != nil || len(transfers.List(s.state.View())) != 1 || len(again.GetTransfers()) != 1 {
			t.Errorf("a second request does not join the restore: %v, %v", again, err)
		}
		s.wantRefusal(s.purge(blog, "blog_pr"), "is in progress")

		s.must(s.create(blog, spec))
		s.endRestores(false)
		s.elect()
		if s.pass(time.Minute); s.runs("blog_pr_db") {
			t.Error("the copy has started without its data")
		}
		s.must(s.deployCopy(blog, "blog_pr", "shop", spec))
		if s.pass(time.Minute); !s.runs("blog_pr_db") {
			t.Error("the copy has not started on its data")
		}

		s.must(s.changeGrants(admin, true, grants.New("blog", grants.Backups, "shop")))
		s.must(s.deployCopy(blog, "blog_pr", "shop", spec)) // it reads nothing more
		s.must(s.purge(blog, "blog_pr"))
		s.wantRefusal(s.deployCopy(blog, "blog_pr", "shop", spec), "`skep allow backups shop --stack blog`")
	})
}

// TestCopyStaysApart has an admin, whom no scope limits, give a copy what its source has.
func TestCopyStaysApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		admin, spec := s.Context(), database("staging", "staging_data")
		s.wantRefusal(errorOf(s.copyData(admin, "staging", "shop", database("staging", "staging_data", s.withSecret("shop_key")))), "its secrets")
		s.wantRefusal(errorOf(s.copyData(admin, "shop", "shop", database("shop", "shop_data"))), "a copy of itself")
		s.wantRefusal(errorOf(s.copyData(admin, "staging", "shop", fixture.Spec("staging_web", fixture.WithLabel(stackname.Label, "staging")))),
			"mount none of the data")

		s.must(s.create(admin, database("former", "former_data")))
		s.pass(10 * time.Second)
		s.wantRefusal(s.deployCopy(admin, "former", "shop", database("former", "former_data")), "exists and is no copy")
		s.wantRefusal(s.deployCopy(admin, "staging", "former", spec), "volume former_data of service former_db is not backed up")
		s.must(s.remove(admin, "former_db"))
		s.pass(10 * time.Second)
		s.wantRefusal(s.deployCopy(admin, "former", "shop", database("former", "former_data")), "has volume former_data")

		resp, err := s.copyData(admin, "staging", "shop", spec)
		if err != nil || !slices.Equal(resp.GetVariables(), []string{"A"}) || !slices.Equal(resp.GetSecrets(), []string{"shop_key"}) {
			t.Errorf("got %v, %v, want the variable and the secret of shop", resp, err)
		}
		s.must(s.deployCopy(admin, "staging", "shop", spec))
		s.wantRefusal(s.deployCopy(admin, "staging", "former", spec), "is a copy of shop, not of former")
		withDriver := fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Mounts[0].VolumeOptions = &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Options: map[string]string{"device": "/srv"}}}
		})
		for _, change := range []edit{
			withMount(api.Mount_VOLUME, "shop_data"), withMount(api.Mount_BIND, "/srv/shop"), withMount(api.Mount_BIND, "/tmp"), withDriver,
			s.withSecret("shop_key"),
		} {
			s.wantRefusal(s.update(admin, "staging_db", change), "stack staging is a copy of shop")
		}
		stored := s.state.View().Service(s.id(model.Services, "staging_db")).GetSpec()
		if m := stored.GetTask().GetContainer().GetMounts()[0]; m.GetVolumeOptions().GetLabels()[stackcopies.VolumeLabel] != "shop" {
			t.Errorf("the node cannot tell that %v is of a copy", m)
		}

		s.must(s.update(admin, "shop_db", s.withNetwork("proxy", "db")))
		joined := database("staging", "staging_data", s.withNetwork("proxy"))
		asks := func(old *api.ServiceSpec) bool {
			return slices.ContainsFunc(admission.Warnings(s.state.View(), old, joined), warning.Warning.NeedsConsent)
		}
		if !asks(stored) || asks(joined) {
			t.Error("joining the network of the source's database must need consent, once")
		}
	})
}
