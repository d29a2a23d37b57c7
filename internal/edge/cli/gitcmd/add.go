package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// maxCredential bounds a token and a file of certificates.
const maxCredential = 48 << 10

func addCommand(a *cmdutil.App) *cobra.Command {
	source := new(skepv1.GitSource)
	var tokenFile, caFile string
	var every, timeout time.Duration
	var yes bool
	var flags safeguards
	c := &cobra.Command{
		Use:   "add STACK URL",
		Short: "Connect a stack to a branch",
		Long: `Connect a stack to a branch, and deploy its newest commit. Only admins can do so.

For an SSH URL, the swarm generates a deploy key, which you add to the repository as read-only. The command
shows the server's host key for confirmation. For an HTTPS URL, give a token that can read the repository,
unless it is public. No command shows the private key or the token again.

The command prints the plan of the commit first. On a terminal, it asks before it grants the host paths,
networks and volumes that the plan lists, and before the default of a variable replaces another value. If
you decline, the stack stays paused. A commit that needs consent is held, also with --yes, until
skep git sync --accept.

A new connection rolls back the stateless services of a failed commit, and asks before a deployment by
hand. skep git set describes and changes both.

Repeat the command to change settings. Those that you omit stay, and an empty value or false resets one, as
in --path= or --prune=false. The deploy key stays too, and for the same server also the token, the host key
and the root certificates. To replace only the token or the deploy key, use skep git rotate.

Services with the key build need skep allow builds --stack STACK. Variables come from skep env.`,
		Example: `  skep git add shop git@github.com:acme/shop.git --branch main

  # One project of a monorepo, over HTTPS
  skep git add blog https://git.example.com/acme/sites.git --token-file token.txt --path blog --watch themes`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			source.Stack, source.Url, source.Every = given[0], given[1], durationpb.New(every)
			source.Timeout = durationpb.New(cmdutil.ExplicitTimeout(c, timeout))
			for _, list := range []*[]string{&source.Files, &source.Watch, &source.Profiles} {
				*list = slices.DeleteFunc(*list, func(value string) bool { return value == "" })
			}
			req := &skepv1.PutGitRequest{Source: source}
			req.RollsBack, req.Protect, err = flags.values(c)
			if err != nil {
				return err
			}
			req.Token, err = readText(a, "--token-file", tokenFile)
			if err != nil {
				return err
			}
			source.CaCertificates, err = readText(a, "--ca-file", caFile)
			if err != nil {
				return err
			}
			if err := gitsource.Normalize(source); err != nil {
				return err
			}
			was, err := keepSettings(c, a, source)
			if err != nil {
				return err
			}
			return add(c.Context(), a, req, was, yes)
		},
	}
	f := c.Flags()
	f.StringVar(&source.Branch, "branch", "", "branch to deploy (default: the repository's default branch)")
	f.StringVar(&source.Path, "path", "", "directory of the project in the repository; only its changes are deployed")
	f.StringArrayVar(&source.Files, "file", nil, "compose file, relative to --path (repeatable; default: compose.yaml)")
	f.StringArrayVar(&source.Watch, "watch", nil, "with --path: another path of the repository whose changes are deployed (repeatable)")
	f.StringArrayVar(&source.Profiles, "profile", nil, "include the services of this profile (repeatable)")
	f.DurationVar(&every, "every", gitsource.DefaultEvery, "interval of the checks")
	f.DurationVar(&timeout, "timeout", deploy.DefaultTimeout, "time limit of each wait of a deployment")
	f.BoolVar(&source.Prune, "prune", false, "remove services of the stack that are not in the files")
	f.BoolVar(&source.Build, "build", false, "also build services that specify an image")
	f.StringVar(&tokenFile, "token-file", "", "file with the token for HTTPS, or - for standard input")
	f.StringVar(&caFile, "ca-file", "", "file with the root certificates of a server that has a private CA")
	f.StringArrayVar(&source.HostKeys, "host-key", nil, "SSH host key to accept, as ssh-keyscan prints it (repeatable)")
	flags.addFlags(c)
	f.BoolVarP(&yes, "yes", "y", false, "accept the server's first host key and ask nothing; this never grants anything")
	return c
}

// readText returns the text of the file that a flag names, of standard input for "-", and "" for no file.
func readText(a *cmdutil.App, flag, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	data, err := readLimited(a, path, maxCredential)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	text := strings.TrimSpace(data)
	if text == "" {
		return "", fmt.Errorf("%s: %s is empty", flag, path)
	}
	return text, nil
}

// readLimited returns the text of a file, or of standard input for "-".
func readLimited(a *cmdutil.App, path string, limit int) (string, error) {
	in := a.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer f.Close() //nolint:errcheck // only read
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(cmdutil.DecodeText(in), int64(limit)+1))
	if err == nil && len(data) > limit {
		return "", fmt.Errorf("%s is larger than %d KiB", path, limit>>10)
	}
	return string(data), err
}

func trustCommand(a *cmdutil.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "trust STACK",
		Short: "Accept the SSH host key of a stack's git server",
		Long: `Accept the host key that the git server has presented, in place of the earlier ones, and check the branch.
First compare its fingerprint with the one that the server's operator publishes: a changed key can mean that
someone intercepts the connection. Only admins can do so.`,
		Example: `  skep git trust shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListGit, given[0]))
			if err != nil {
				return err
			}
			info, err := trust(c.Context(), a, list.GetStacks()[0], yes)
			if err != nil {
				return err
			}
			printPlan(a, info)
			return concludeSetup(c.Context(), a, info)
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

// trust accepts the host key that a stack's server has offered, once the user agrees, and calls awaitPlan.
func trust(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo, yes bool) (*skepv1.GitInfo, error) {
	source, offered := info.GetSource(), info.GetStatus().GetOfferedHostKey()
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(offered))
	if err != nil {
		return nil, fmt.Errorf("the server of stack %s has presented no new host key: see `skep git ls %[1]s`", source.GetStack())
	}
	described := fmt.Sprintf("%s host key of the server is %s", key.Type(), ssh.FingerprintSHA256(key))
	a.Infof("the %s", described)
	if !yes && a.Interactive() {
		yes, err = a.Ask("Is that the fingerprint that its operator publishes?")
		if err != nil {
			return nil, err
		}
	}
	if !yes {
		return nil, errors.New("the host key is not confirmed: if the " + described + ", run `skep git trust --yes " + source.GetStack() + "`")
	}
	source.HostKeys = []string{offered}
	info, err = cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).PutGit, &skepv1.PutGitRequest{Source: source}))
	if err != nil {
		return nil, err
	}
	return awaitPlan(ctx, a, info)
}
