package deploy

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// DefaultTimeout is the default for Options.Timeout.
const DefaultTimeout = verdict.DefaultTimeout

// Resolve selects when a deployment queries the registry for the digest of an image.
type Resolve string

// The values of Resolve.
const (
	ResolveAuto    Resolve = "auto" // as pull_policy says, or else always; not for images that were just loaded
	ResolveAlways  Resolve = "always"
	ResolveChanged Resolve = "changed" // if the files name another image than before
	ResolveNever   Resolve = "never"
)

// Options configure a deployment. The zero value deploys silently, with the defaults of `skep deploy`.
type Options struct {
	// Prune removes the services of the stack that are not in the files.
	Prune bool
	// Only are the services to deploy, by their keys or names; empty for all. The others stay as they are.
	Only []string
	// Except names services to leave as they are.
	Except []string
	// RegistryAuth sends the registry credentials of the local docker client to the swarm.
	RegistryAuth bool
	// Resolve selects when images are pinned to their current digest. Empty means ResolveAuto.
	Resolve Resolve
	// KeepImages skips the resolution for services whose spec has exactly their current image, including its digest,
	// and that have no pull_policy.
	KeepImages bool
	// LoadImages, if not nil, loads images onto the node. Prepare calls it once it has checked the sources of bind mounts.
	LoadImages func(context.Context) error
	// Build also builds services that name an image. NoBuild builds nothing.
	Build, NoBuild bool
	// DryRun is set if the deployment is only planned. Images are then built only with Build.
	DryRun bool
	// CopyFiles converts the bind mounts of the project. NoCopyFiles fails if the stack does so anyway.
	CopyFiles, NoCopyFiles bool
	// DataFrom is the stack on whose newest backups a new stack starts, or "". The stack stays a copy without it.
	DataFrom string
	// ConfirmCopy, if not nil, is called if the stack needs CopyFiles. It gets a line for each source, and fails to decline.
	ConfirmCopy func(conversions []string) error
	// Accept gives the consent that some changes need. Without it, Check calls AskConsent with a question, or fails if
	// that is nil.
	Accept     bool
	AskConsent func(question string) (bool, error)
	// Unattended is set in a git job, where no user reads the warnings in time.
	Unattended bool
	// Force makes an unattended deployment begin even if an image is unavailable, or a job of the stack is running.
	Force bool
	// SkipBackup makes no backup for the label skep.backup.before-deploy.
	SkipBackup bool
	// Checkout is the root directory of a git job's checkout, in which every file is tracked. It is empty outside the job.
	Checkout string
	// Watched are the paths whose changes that job deploys, relative to Checkout. It is nil if it deploys all changes.
	Watched []string
	// Adopt is set by `skep import --project`.
	Adopt *Adoption
	// Waits makes Run wait for the verdict. Prepare then fails if no node has the source of a bind mount.
	Waits bool
	// Timeout limits each wait for services. Zero means DefaultTimeout, plus the time that old tasks take to stop.
	Timeout time.Duration
	// Message is recorded with the revisions of the deployment.
	Message string

	// Concurrency is the number of independent requests to send at once. Zero means one.
	Concurrency int
	// SendChanges sends only the files of a build that the node lacks, and has the node keep them.
	SendChanges bool

	// Out receives a line for each change. Err receives warnings and the output of builds.
	Out, Err io.Writer
	// NewProgress is called at the start of each wait for services, and returns the receiver of its progress.
	NewProgress func() Progress
	// SummaryID, if not nil, is called before the leader gets the deployment. It returns the ID of a Recorder.
	SummaryID func() string
	// Submitted, if not nil, is called by Run once the leader has the deployment. No file is read after that.
	Submitted func()
}

// Deployment is one deployment of a stack. Call Prepare, Plan and Run in this order, from one goroutine at a time.
type Deployment struct {
	// leftOut are the services that Options.Only and Options.Except omit.
	leftOut []compose.Service

	docker *client.Client
	skep   *skepclient.Client
	o      Options
	stack  *compose.Stack
	ready  map[string]*readyService // by service key
	// follower is nil until the leader has the deployment.
	follower *follower
	// built are the images that the deployment builds or assumes are built. They are not looked up in a registry.
	built []string
	// buildable are the images that the files can build, including those of the services that are left out.
	buildable []string
	// logins are the docker client's, once a build has needed them.
	logins map[string]registry.AuthConfig
	// conversions describe the converted bind mounts.
	conversions []string
	// project has converted them; it is nil if the stack does not copy its files. projectVolumes are its records to store.
	project        *projectfiles.Plan
	projectVolumes []*skepv1.ProjectVolume
	// isCopy is set if the stack is or becomes a copy of another. dataRequest is nil without Options.DataFrom.
	isCopy      bool
	dataRequest *skepv1.CopyStackDataRequest
	// imported is the record of an imported stack, or nil. importedNext is to replace it, unless it is nil.
	imported, importedNext *skepv1.ImportedProject
	// unchangedFiles has the IDs of the configs and secrets that hold the project's files. Plan removes those that change.
	unchangedFiles map[objectKey]string
	// kept are the objects that were read before the plan, which leaves them as they are.
	kept map[objectKey]bool
	// lookups holds the results of reads, by objectKey.
	lookups sync.Map
	// newSecrets are the secrets that got a new value.
	newSecrets []storedFile
	// warned are the warnings that were reported. The plan and the update return many of the same.
	warned []warning.Warning
	// muted are the texts of the plan's warnings that do not apply, and that the update returns again.
	muted []string
}

// New returns the deployment of a stack through two clients of the same manager.
func New(docker *client.Client, skep *skepclient.Client, stack *compose.Stack, o Options) *Deployment {
	o.Resolve = cmp.Or(o.Resolve, ResolveAuto)
	o.Out, o.Err = cmp.Or(o.Out, io.Discard), cmp.Or(o.Err, io.Discard)
	if o.NewProgress == nil {
		o.NewProgress = func() Progress { return func([]string) {} }
	}
	stack.Mask.KeepsAdvice = !o.Unattended // viewers see the messages of a git job
	return &Deployment{docker: docker, skep: skep, o: o, stack: stack}
}

// Name returns the name of the stack.
func (p *Deployment) Name() string { return p.stack.Name }

// BuildPending reports whether a dry run skipped building images, so that its plan is not exact.
func (p *Deployment) BuildPending() bool {
	return len(p.built) > 0 && p.o.DryRun && !p.o.Build && !p.o.NoBuild
}

// Prepare converts bind mounts, loads and builds images, inspects the existing services and resolves image digests. It
// does not change the swarm.
func (p *Deployment) Prepare(ctx context.Context) error {
	if err := p.checkOnly(); err != nil {
		return err
	}
	if err := p.checkSelections(); err != nil {
		return err
	}
	p.buildable = buildableImages(p.stack)
	addsImages := p.o.LoadImages != nil || slices.ContainsFunc(p.stack.Services, p.builds)
	p.prefetch(ctx, !addsImages)
	if err := p.checkInputs(ctx); err != nil {
		return err
	}
	if err := p.isolate(ctx); err != nil {
		return err
	}
	if err := p.resolveBinds(ctx); err != nil {
		return err
	}
	if err := p.planCopy(ctx); err != nil {
		return err
	}
	p.narrow()
	if err := p.checkPrivileges(ctx); err != nil {
		return err
	}
	if p.o.LoadImages != nil {
		if err := p.o.LoadImages(ctx); err != nil {
			return err
		}
	}
	if err := p.checkImagesBeforeBuilds(ctx); err != nil {
		return err
	}
	if err := p.build(ctx); err != nil {
		return err
	}
	if addsImages { // which may have taken minutes
		p.lookups.Clear()
	}
	p.prefetch(ctx, true)
	if err := p.prepare(ctx); err != nil {
		return err
	}
	for _, s := range p.stack.Services {
		p.warnOf(s.Warnings...)
		p.warnOfConflicts(s)
		if err := p.warnOfOverrides(ctx, s); err != nil {
			return err
		}
	}
	if err := p.warnOfUnset(ctx); err != nil {
		return err
	}
	p.noteSetups()
	if p.o.DryRun {
		p.noteRestarts()
	}
	return nil
}

// objects does all that precedes the deployment of services.
func (p *Deployment) objects(ctx context.Context) error {
	if err := p.copyData(ctx); err != nil {
		return err
	}
	if err := p.networks(ctx); err != nil {
		return err
	}
	if err := p.files(ctx); err != nil {
		return err
	}
	if err := p.recordInputs(ctx); err != nil {
		return err
	}
	if err := p.recordVolumes(ctx); err != nil {
		return err
	}
	return p.volumes(ctx)
}

// report reports a change.
func (p *Deployment) report(format string, values ...any) {
	_, _ = fmt.Fprintf(p.o.Out, format+"\n", values...) // a write error must not stop the deployment
}

// StackFilter returns the filter that selects the objects of a stack.
func StackFilter(stack string) client.Filters {
	return client.Filters{}.Add("label", stackname.Label+"="+stack)
}
