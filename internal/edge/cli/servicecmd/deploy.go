package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

type deployOptions struct {
	deploy.Options

	compose compose.Options
	load    []string
	// planID is the id of the only plan that may be applied; empty means any.
	planID string
	// overridesGit allows the deployment of a stack whose git connection is protected.
	overridesGit bool
	// record is set by a git job.
	record deploy.Record
}

func deployCommand(a *cmdutil.App) *cobra.Command {
	var o deployOptions
	var detach bool
	c := &cobra.Command{
		Use:   "deploy [FILE…]",
		Short: "Create or update a stack from compose files, or a staging copy of one",
		Long: `Create a stack from compose files, or update it. Several files are merged in order. Without a file, the
command reads those in COMPOSE_FILE, or else compose.yaml in the current directory or above. Variables come
from the environment, from skep env, and from the file .env beside the first compose file. A secret whose
file or variable is missing keeps the value that the swarm has.

For staging or the preview of a pull request, deploy the same files with another --name. With --data-from,
the new stack starts on the newest backups of the stack that you name, and never writes to its data: its
writable directories and all volumes become volumes of the copy, also in later deployments. Repeating the
command keeps the copy's data. The copy gets no variables or secrets of its source, its schedules start
paused, and only its own labels give it backups. skep rm STACK --purge removes it with its data.

The stack gets the names and labels that docker stack deploy gives it, so that either tool can update
and remove what the other deployed. If a file has a key that a swarm does not support, the command names
the key and changes nothing.

A bind mount is a path of a node. With --copy-files, relative sources come from the project instead: files
become read-only configs or secrets, and directories that a program may write to become volumes, which get
their local files only once. An absolute directory that no node has is created on one node. If a source is
missing and the flag is not given, the command prompts on a terminal, and otherwise fails. A deployment also
fails if a change that git tracks would not reach a volume. Entries below x-skep.files in the compose file
declare a path as copy, volume or scratch.

A service that has build and no image is built on the node first, as STACK-SERVICE, and the swarm copies
the image to the nodes that need it. Building needs the role admin, or skep allow builds --stack STACK.

Services are created in depends_on order: each waits until its dependencies are running, healthy (if
they have a health check) or complete (if they are jobs). If a dependency fails, a plain depends_on or
one with required: false continues with a warning; a condition such as service_healthy stops the
deployment.

A service with the label skep.backup.before-deploy is backed up first if a migration would run, or its
image would change. If that fails, nothing is deployed. If the release fails, the command prints the
steps back.

The history of the stack records --message, or else the git commit of the compose file's directory.
skep deployments shows the log and the result of the deployment, even with --detach.

If the stack follows a git branch, the command warns. If that connection is protected, it asks on a
terminal, and otherwise fails unless you pass --override-git.

The leader deploys the services, and continues if the connection or the leader is lost. If you interrupt
the command, it cancels the steps that have not begun. If the same files, images and secrets are already
being deployed, the command joins that deployment, and interrupting it cancels nothing.

Each tag is resolved again, unless the service has a pull_policy such as missing, or runs an image from
--build. The command says why each service restarts.

A service or job whose definition did not change is left alone, and the command fails if its update is
paused. A migration runs again after a rollback that kept it, and after a restore of older data. A secret or
config whose file changed gets a new version, and its services are updated. A deployment never brings back
a value that skep secret rotate has replaced.

A service that is no longer in the files keeps running unless you pass --prune, which names the volumes
and backups that stay. Without --prune, no other service may take over its protected volume.

The command first requests a plan from the swarm. If the swarm rejects any part, the command says why for
each rejected object and changes nothing. --plan only shows the plan: what would be created, changed and
removed, and which tasks would restart. --as-planned deploys only if the plan is still the same.

Some changes need consent: those that take a service off its data, start a second writer on it, or discard
files; those that reset a running service's value because its variable is unset here; and those that leave
an edited project file undelivered. The command asks on a terminal, and otherwise changes nothing without
--accept. Each such warning says how to state in the files what you mean. With --json, the command prints a
result even if it fails, with a code for each warning.

The command shows the progress until the rollouts of all services have succeeded: their tasks have run for
update_config.monitor, 5 seconds by default. It fails with the reason if an update pauses, rolls back or is
replaced by another, if three tasks of a service fail, if a dependency fails or has no node for 30 seconds,
if a task waits for you to choose its data or does not listen at its route's port, or after --timeout. The
default timeout does not count the time that old tasks take to stop. The result is the one that skep
deployments shows, after any automatic rollback. A failure does not cancel updates that have begun.

For a service with skep.canary, the command succeeds once the canaries are ready, unless their automatic
promotion is due at least a minute before the timeout.`,
		Example: `  # Deploy, and fail if a service does not come up
  skep deploy compose.yaml

  # Make a staging copy or a preview with the data of the stack shop
  skep deploy --name staging --data-from shop compose.yaml

  # Deploy a project that mounts ./nginx.conf and ./data
  skep deploy --copy-files compose.yaml

  # Review the plan, then deploy exactly that
  skep deploy --plan compose.yaml
  skep deploy --as-planned 4f1c2a77b0c93d5e compose.yaml

  # Update the database, and leave the other services as they are
  skep deploy --service db compose.yaml

  # Merge two files into the stack shop
  skep deploy --name shop compose.yaml production.yaml

  # Load the images onto this node first
  skep deploy --load images.tar compose.yaml`,
		Args:        cmdutil.Args(0, -1),
		Annotations: map[string]string{cmdutil.InterruptGrace: (deploy.CancelTimeout + time.Second).String()},
		RunE: func(c *cobra.Command, given []string) error {
			o.compose.Files, o.compose.Env = append(o.compose.Files, given...), a.Environ()
			if c.Flags().Changed("data-from") && o.DataFrom == "" { // as from an unset variable
				return errors.New("--data-from needs the name of a stack: `skep ls` lists the stacks")
			}
			o.NoCopyFiles = c.Flags().Changed("copy-files") && !o.CopyFiles
			o.Waits = o.Waits && !detach && !o.DryRun
			o.Timeout = cmdutil.ExplicitTimeout(c, o.Timeout)
			return runDeploy(c.Context(), a, o)
		},
	}
	addFileFlags(c, &o.compose.Files)
	c.Flags().BoolVarP(&detach, "detach", "d", false, "return once the services are written, without waiting for their tasks")
	c.Flags().BoolVarP(&o.Waits, "wait", "w", true, "wait until all tasks run, and fail if they do not")
	c.Flags().StringVar(&o.compose.Name, "name", "",
		"name of the stack (default: COMPOSE_PROJECT_NAME, the key name in the file, or the name of its directory)")
	c.Flags().StringVar(&o.DataFrom, "data-from", "", "start a new stack, such as staging or a preview, on the newest backups of this stack")
	c.Flags().StringVarP(&o.Message, "message", "m", "", "line to record in the history (default: the git commit of the file's directory)")
	c.Flags().BoolVar(&o.CopyFiles, "copy-files", false,
		"copy the files that services mount from the project, and keep its data directories in volumes; the stack remembers this")
	c.Flags().BoolVar(&o.Prune, "prune", false, "remove services of the stack that are not in the files")
	c.Flags().StringSliceVar(&o.Only, "service", nil, "deploy only this service, without its dependencies (repeatable)")
	c.Flags().StringSliceVar(&o.Except, "except", nil, "leave this service as it is, and do not wait for it (repeatable)")
	c.Flags().StringArrayVar(&o.compose.EnvFiles, "env-file", nil,
		"file with the values of ${NAME}, in place of .env; does not replace env_file (repeatable)")
	c.Flags().StringArrayVar(&o.compose.Profiles, "profile", nil, "include the services of this profile (repeatable)")
	c.Flags().StringArrayVar(&o.load, "load", nil, "load the images of this archive onto this node first (repeatable)")
	c.Flags().BoolVar(&o.RegistryAuth, "with-registry-auth", false,
		"send your registry credentials to the swarm, so that every node can pull the images")
	c.Flags().StringVar((*string)(&o.Resolve), "resolve-image", string(deploy.ResolveAuto),
		"when to query the registry for an image's digest: always, changed (if the file names another image), never, or auto (as "+
			"pull_policy says, or else always, except for images from --load or --build)")
	c.Flags().BoolVar(&o.Build, "build", false, "also build services that specify an image; with --plan, build first")
	c.Flags().BoolVar(&o.NoBuild, "no-build", false, "do not build; use previously built images")
	c.MarkFlagsMutuallyExclusive("build", "no-build")
	c.Flags().BoolVar(&o.DryRun, "plan", false, "show what would change, and change nothing")
	c.Flags().StringVar(&o.planID, "as-planned", "", "deploy only if the plan still has this id, as printed by --plan")
	c.MarkFlagsMutuallyExclusive("plan", "as-planned")
	c.MarkFlagsMutuallyExclusive("plan", "load")
	c.MarkFlagsMutuallyExclusive("plan", "wait", "detach")
	c.Flags().DurationVar(&o.Timeout, "timeout", deploy.DefaultTimeout,
		"time limit of each wait: for a dependency, and for the services at the end")
	c.Flags().BoolVar(&o.Accept, "accept", false, "consent to the changes that need it, without a question")
	c.Flags().BoolVar(&o.overridesGit, "override-git", false, "deploy although the stack follows a git branch and is protected")
	c.Flags().BoolVar(&o.SkipBackup, "skip-backup", false, "make no backup for the label skep.backup.before-deploy")
	addJobFlags(c, &o)
	return c
}

// addFileFlags adds the hidden flags with which Compose and docker stack deploy name the files.
func addFileFlags(c *cobra.Command, files *[]string) {
	for name, shorthand := range map[string]string{"file": "f", "compose-file": "c"} {
		c.Flags().FuncP(name, shorthand, "compose file (repeatable)", func(path string) error {
			*files = append(*files, path)
			return nil
		})
		c.Flags().Lookup(name).Hidden = true
	}
}

// addJobFlags adds the hidden flags that the job of `skep git` sets.
func addJobFlags(c *cobra.Command, o *deployOptions) {
	c.Flags().BoolVar(&o.Unattended, "unattended", false, "stop before any change that needs a user's attention")
	c.Flags().BoolVar(&o.Force, "unattended-force", false, "do not stop for an unavailable image or a running job")
	c.Flags().StringVar(&o.Checkout, "checkout", "", "root directory of the checkout")
	c.Flags().StringArrayVar(&o.Watched, "watched", nil, "path of the checkout whose changes are deployed (repeatable)")
	c.Flags().StringVar(&o.record.ID, "summary", "", "ID of the deployment's summary")
	c.Flags().Func("commit", "the commit, in JSON", func(text string) error {
		o.record.Commit = new(skepv1.GitCommit)
		return protojson.Unmarshal([]byte(text), o.record.Commit)
	})
	for _, name := range []string{"unattended", "unattended-force", "checkout", "watched", "summary", "commit"} {
		c.Flags().Lookup(name).Hidden = true
	}
}

// loadStack reads the files with the stack's stored variables. Meanwhile it reads the stack's git connection, and
// checks that the daemon is a manager. Without one it still reads the files, since their errors are reported first.
func (r *deployRun) loadStack(ctx context.Context, o compose.Options) (stack *compose.Stack, unreachable, err error) {
	a := r.a
	o.Partial = len(r.o.Only)+len(r.o.Except) > 0
	d, unreachable := a.ConnectSwarm(ctx)
	if unreachable != nil {
		stack, err = compose.Load(ctx, o)
		return stack, unreachable, err
	}
	check := sync.OnceFunc(func() { _, unreachable = a.Manager(ctx) })
	var storedErr error
	o.Stored = func(name string) (_ compose.Stored, err error) {
		var stored map[string]compose.Stored
		var gitErr error
		parallel.Do(3, check, func() { stored, err = deploy.StoredVariables(ctx, skepclient.New(d), name) }, func() {
			if !r.o.Unattended {
				r.connections[name], gitErr = gitConnection(ctx, skepclient.New(d), name)
			}
		})
		if unreachable != nil {
			return compose.Stored{}, nil // loadStack returns the reason
		}
		storedErr = cmp.Or(err, gitErr)
		return stored[name], storedErr
	}
	stack, err = compose.Load(ctx, o)
	if err != nil && storedErr == nil {
		err = deploy.WithCode(err, deployments.CodeInvalidFiles, "")
	}
	return stack, unreachable, err
}

func loadImages(ctx context.Context, a *cmdutil.App, d *client.Client, files []string) error {
	for _, file := range files {
		if err := a.LoadImages(ctx, d, file); err != nil {
			return err
		}
	}
	return nil
}

// printLines shows the steps of a plan.
func printLines(a *cmdutil.App, plan *skepv1.StackPlan) {
	if text := planfmt.Text(plan); text != "" {
		a.Infof("%s", text)
	}
}
