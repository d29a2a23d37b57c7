package policycmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func trustCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "trust",
		Short: "Manage image signature verification",
		Long: `Run only images signed with keys that you trust. A rule specifies which images require a signature,
and from which keys. Create keys and signatures with cosign; no Internet access is needed.

When a service is created or updated, a manager looks up the signature in the image's registry and pins
the service to the image's digest. Each node verifies both again before it runs a task. The rules also
apply to docker run. Without rules, any image can run.`,
		Example: `  # Make a key and sign an image
  cosign generate-key-pair
  cosign sign --key cosign.key registry.example/shop/web@sha256:...

  # See what would be refused, then switch it on
  skep trust add 'registry.example/shop/*' --key cosign.pub --plan
  skep trust add 'registry.example/shop/*' --key cosign.pub`,
	}
	c.AddCommand(trustAddCommand(a), trustLsCommand(a), trustRmCommand(a), trustCheckCommand(a))
	return c
}

func trustAddCommand(a *cmdutil.App) *cobra.Command {
	var (
		files  []string
		exempt bool
		req    = new(skepv1.ChangeTrustRequest)
	)
	c := &cobra.Command{
		Use:   "add IMAGES",
		Short: "Require a signature for matching images",
		Long: `Require a signature for images. IMAGES is a repository, such as registry.example/shop/web, or a
prefix followed by *: 'registry.example/shop/*', or '*' for all images. Quote it so that the shell
does not expand the *. If several rules match an image, the longest wins. The rules of a
team or stack apply in addition to the swarm's.

A key is a public key in a PEM file. A signature from any one of the keys is enough. If the rule
already exists, the keys are added to it. Running tasks are not affected. New tasks of services with
unsigned images stay pending, and the command lists these services: try --plan first.`,
		Example: `  skep trust add 'registry.example/shop/*' --key cosign.pub --plan
  skep trust add 'registry.example/shop/*' --key cosign.pub

  # Require a signature for all images except Docker's official library
  skep trust add '*' --key cosign.pub
  skep trust add 'docker.io/library/*' --unsigned`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Images = given[0]
			switch {
			case exempt && len(files) > 0:
				return errors.New("--unsigned and --key exclude each other: images need a signature, or they do not")
			case exempt:
				req.Change = skepv1.ChangeTrustRequest_EXEMPT
			case len(files) == 0:
				return errors.New("no key given: name the file of a public key with --key, such as cosign.pub from `cosign generate-key-pair`")
			}
			for _, file := range files {
				data, err := os.ReadFile(file)
				if err != nil {
					return fmt.Errorf("read key: %w", err)
				}
				keys, err := signatures.ParseKeys(filepath.Base(file), data)
				if err != nil {
					return err
				}
				req.Keys = append(req.Keys, keys...)
			}
			return changeTrust(a, c, req)
		},
	}
	c.Flags().StringArrayVar(&files, "key", nil, "file with a public key; may be given several times")
	c.Flags().BoolVar(&exempt, "unsigned", false, "exempt these images from a broader rule that requires a signature")
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, Warn: &req.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

func trustRmCommand(a *cmdutil.App) *cobra.Command {
	var (
		keys []string
		req  = &skepv1.ChangeTrustRequest{Change: skepv1.ChangeTrustRequest_REMOVE}
	)
	c := &cobra.Command{
		Use:   "rm IMAGES",
		Short: "Remove a rule or one of its keys",
		Long: `Remove the rule for images, or with --key remove a key that you no longer trust. Running tasks are
not affected. New tasks of services whose images are signed only with that key stay pending,
including replacements for tasks that exit, and the command lists these services. Sign their images
with another key, then run skep restart SERVICE for each.`,
		Example: `  skep trust rm 'registry.example/shop/*' --key old.pub --plan
  skep trust rm 'registry.example/shop/*'`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Images = given[0]
			for _, key := range keys {
				data, err := os.ReadFile(key)
				if errors.Is(err, fs.ErrNotExist) { // a key can be removed without having its file
					req.Keys = append(req.Keys, &skepv1.TrustedKey{Name: key})
					continue
				}
				if err != nil {
					return fmt.Errorf("read key: %w", err)
				}
				found, err := signatures.ParseKeys(filepath.Base(key), data)
				if err != nil {
					return err
				}
				req.Keys = append(req.Keys, found...)
			}
			return changeTrust(a, c, req)
		},
	}
	c.Flags().StringArrayVar(&keys, "key", nil, "key to remove: its file, or its name or fingerprint as skep trust ls shows them")
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, DryRun: &req.DryRun}.Add(c)
	return c
}

func trustLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the rules, their keys, and the services that they refuse",
		Long: `List the rules with their keys and the services they apply to, followed by the services whose images
lack the required signature. Their tasks keep running, but new ones stay pending.`,
		Example: `  skep trust ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListTrust, func(answer *skepv1.ListTrustResponse) error {
				return printTrust(a, answer)
			})
		},
	}
}

// changeTrust updates a rule on a manager and prints the result.
func changeTrust(a *cmdutil.App, c *cobra.Command, req *skepv1.ChangeTrustRequest) error {
	return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ChangeTrust, req), func(answer *skepv1.ListTrustResponse) error {
		if req.GetDryRun() {
			a.Infof(dryRunHeading)
		}
		return printTrust(a, answer)
	})
}

func printTrust(a *cmdutil.App, l *skepv1.ListTrustResponse) error {
	if len(l.GetRules()) == 0 {
		a.Infof("every image may run: to require a signature, run `skep trust add 'registry.example/shop/*' --key cosign.pub`")
		return nil
	}
	var rows [][]string
	for _, r := range l.GetRules() {
		keys := []string{"no signature needed"}
		for i, k := range r.GetKeys() {
			if text := fmt.Sprintf("%s (%s, %s)", k.GetName(), k.GetAlgorithm(), k.GetFingerprint()); i == 0 {
				keys[0] = text
			} else {
				keys = append(keys, text)
			}
		}
		images := r.GetImages()
		if r.GetTeam()+r.GetStack() != "" {
			images += " for " + teams.Describe(r.GetTeam(), r.GetStack())
		}
		rows = append(rows, []string{images + cmdutil.WarnOnly(r.GetWarn()), keys[0], strings.Join(r.GetServices(), ",")})
		for _, k := range keys[1:] {
			rows = append(rows, []string{"", k})
		}
	}
	if err := a.Table([]string{"IMAGES", "SIGNED BY", "SERVICES"}, rows); err != nil {
		return err
	}
	for _, w := range l.GetWarnings() {
		a.Infof("warning: no signatures found: %s", w)
	}
	if len(l.GetRefused()) > 0 {
		a.Infof("\nNew tasks of these services are refused:")
	}
	for _, s := range l.GetRefused() {
		a.Infof("  %s: %s", s.GetName(), s.GetReason())
	}
	return nil
}

func trustCheckCommand(a *cmdutil.App) *cobra.Command {
	var stack string
	c := &cobra.Command{
		Use:   "check IMAGE",
		Short: "Check whether an image may run, and show who signed it",
		Long: `Show which rule applies to an image, which signatures its registry has, and which key made the
accepted one. The exit code is 1 if the swarm rejects the image.`,
		Example: `  skep trust check registry.example/shop/web:1`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			v, err := cmdutil.Call(c.Context(), a, func(c *skepclient.Client, ctx context.Context) (*skepv1.ImageVerdict, error) {
				return c.CheckImageFor(ctx, given[0], stack)
			})
			if err != nil {
				return err
			}
			if err := a.PrintResponse(v, nil); err != nil {
				return err
			}
			switch {
			case v.GetRefused() != "":
				return errors.New(v.GetRefused())
			case v.GetRule() == nil:
				a.Infof("%s may run: no rule requires a signature for it", given[0])
			default:
				a.Infof("%s may run: rule %s, signed by %s (%s)\ndigest: %s", given[0], v.GetRule().GetImages(), v.GetKey().GetName(),
					v.GetKey().GetFingerprint(), v.GetDigest())
			}
			return nil
		},
	}
	c.Flags().StringVar(&stack, "stack", "", "also apply the rules for this `STACK` and its team")
	return c
}
