package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/edge/cli/accesscmd"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/gitcmd"
	"github.com/skep-dev/skep/internal/edge/cli/httpscmd"
	"github.com/skep-dev/skep/internal/edge/cli/importcmd"
	"github.com/skep-dev/skep/internal/edge/cli/netcmd"
	"github.com/skep-dev/skep/internal/edge/cli/plugincmd"
	"github.com/skep-dev/skep/internal/edge/cli/policycmd"
	"github.com/skep-dev/skep/internal/edge/cli/servicecmd"
	"github.com/skep-dev/skep/internal/edge/cli/swarmcmd"
)

// New returns the root command.
func New(env cmdutil.Env) *cobra.Command {
	env.Out, env.Err = cmdutil.Escaping(env.Out), cmdutil.Escaping(env.Err)
	a := &cmdutil.App{Env: env, ClientOnly: clientOnly}
	root := &cobra.Command{
		Use:   "skep",
		Short: "Skep runs containers on your own servers",
		Long: `Skep turns Linux hosts into a swarm, which you manage with this command or with docker.

Every command talks to one daemon. It takes the first of these that is set: --host, SKEP_HOST,
DOCKER_HOST, the current docker context (DOCKER_CONTEXT or docker context use). Otherwise it uses
` + daemonconfig.DefaultHost + `. A host is ssh://USER@SERVER, a file from skep user add,
unix:///PATH, or tcp://HOST:PORT with the TLS files in DOCKER_CERT_PATH. Commands about the swarm
need a daemon that is a manager.

To name several managers, separate their addresses with commas. Commands about the swarm use the
first that works. Commands about one node, such as unlock and load, always use the first.

With --json a command prints JSON and nothing else. Errors go to standard error. The exit code is
0 for success, 1 for an error, and 130 if an interrupt or SIGTERM ended the command.`,
		Example: `  # Start a node on this machine, in a new swarm
  skep up

  # Start a node that joins a swarm; skep token prints the whole command
  skep up --join TOKEN ADDR

  # Run the services of a compose file
  skep deploy compose.yaml

  # Show what runs, what does not, and why
  skep status

  # Restore the database of the stack shop from its last backup, or all of its data
  skep volume restore shop_db
  skep volume restore shop

  # Make a staging copy of that stack, with its data
  skep deploy --name staging --data-from shop`,
		Version:           env.Version,
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
	}
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	a.AddFlags(root)
	node := nodeCommands(a)
	restart := slices.IndexFunc(node, func(c *cobra.Command) bool { return c.Name() == "restart" })
	node[restart] = servicecmd.RestartCommand(a, node[restart])
	root.AddCommand(slices.Concat(
		node, swarmcmd.Commands(a), accesscmd.Commands(a), policycmd.Commands(a), servicecmd.Commands(a), gitcmd.Commands(a),
		[]*cobra.Command{importcmd.Command(a), netcmd.Command(a), httpscmd.Command(a), httpscmd.MaintenanceCommand(a), plugincmd.Command(a)},
	)...)
	addGuesses(root)
	addAliases(root)
	root.SetGlobalNormalizationFunc(normalizeFlag)
	arrange(root)
	listCommandsFirst(root)
	a.CompleteArgs(root)
	a.DisconnectAfter(root)
	for _, c := range root.Commands() {
		if c.HasSubCommands() && !c.Runnable() {
			c.Args, c.RunE, c.DisableFlagsInUseLine = cobra.ArbitraryArgs, cmdutil.RequireSubcommand, true
		}
	}
	root.SetFlagErrorFunc(flagError)
	root.PersistentPreRunE = checkExclusiveFlags
	return root
}

// flagError says where to read about a flag that could not be parsed.
func flagError(c *cobra.Command, err error) error {
	invalid, isInvalid := errors.AsType[*pflag.InvalidValueError](err)
	if number, ok := errors.AsType[*strconv.NumError](err); ok && isInvalid {
		want := "a number within its range"
		if number.Func == "ParseBool" {
			want = "true or false"
		}
		err = fmt.Errorf("invalid argument %q for --%s, which takes %s", number.Num, invalid.GetFlag().Name, want)
	}
	return fmt.Errorf("%w: see `%s --help`", err, c.CommandPath())
}

// checkExclusiveFlags does cobra's check of mutually exclusive flags ahead of it, with an error that users understand.
func checkExclusiveFlags(c *cobra.Command, _ []string) (err error) {
	c.Flags().Visit(func(f *pflag.Flag) {
		for other := range strings.FieldsSeq(strings.Join(f.Annotations["cobra_annotation_mutually_exclusive"], " ")) {
			if err == nil && other != f.Name && c.Flags().Changed(other) {
				err = fmt.Errorf("--%s and --%s cannot be used together: remove one of them", f.Name, other)
			}
		}
	})
	return err
}
