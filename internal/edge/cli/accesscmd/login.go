package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/idtoken"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
)

const (
	dateAndMinute     = "2006-01-02 15:04"
	maxLoginFileBytes = 1 << 20
)

// loginOptions are the flags of `skep login`.
type loginOptions struct {
	out, context string
	timeout      time.Duration
	source       tokenSource
}

func loginCommand(a *cmdutil.App) *cobra.Command {
	var o loginOptions
	c := &cobra.Command{
		Use:   "login FILE",
		Short: "Sign in to a swarm with single sign-on",
		Long: `Sign in with a login file from skep user add --sso. You get a certificate for 8 hours, and a CI job one
for an hour. It is stored as a docker context that is named after the file, or with -o as a file for
SKEP_HOST. The current context does not change.

People sign in with a browser. A job's token comes from --token-file, from the variable SKEP_ID_TOKEN,
or from GitHub Actions or Forgejo Actions, in this order. Each token works once.

To store the password of a registry, use skep registry login.`,
		Example: `  skep login devs.login
  DOCKER_CONTEXT=devs skep whoami

  # In a CI job
  export SKEP_HOST=$(mktemp)
  skep login shop.login -o "$SKEP_HOST"`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			for _, flag := range []string{"output", "context", "token-file"} {
				if f := c.Flags().Lookup(flag); f.Changed && f.Value.String() == "" {
					return fmt.Errorf("--%s is empty: give it a value, or remove it", flag)
				}
			}
			switch {
			case a.Host != "":
				return errors.New("the login file names the swarm: remove --host")
			case o.out != "" && o.context != "":
				return errors.New("--output and --context exclude each other")
			case o.out != "" && localfile.IsStdout(o.out):
				return errors.New("the result has a private key, which must not reach a job's log: name a file with -o")
			case o.timeout <= 0:
				return errors.New("--timeout must be positive, such as 1m")
			}
			o.source.hasPort = c.Flags().Changed("port")
			return o.run(c.Context(), a, given[0])
		},
	}
	c.Flags().StringVarP(&o.out, "output", "o", "", "write a file for SKEP_HOST or docker context import, instead of a docker context")
	c.Flags().StringVar(&o.context, "context", "", "name of the docker context (default the file's name without its extension)")
	c.Flags().DurationVar(&o.timeout, "timeout", time.Minute, "how long to retry while the swarm is unavailable")
	c.Flags().StringVar(&o.source.file, "token-file", "", "file with the ID token of a job; - is standard input")
	c.Flags().Uint16Var(&o.source.port, "port", 0, "local port that the browser returns to (default that of the login file, or a free one)")
	c.Flags().BoolVar(&o.source.noOpen, "no-open", false, "print the link without opening a browser")
	return c
}

func (o *loginOptions) run(ctx context.Context, a *cmdutil.App, path string) error {
	file, err := readLoginFile(path)
	if err != nil {
		return err
	}
	host := "tcp://" + file.Manager
	var write cmdutil.ContextWriter
	if o.out != "" {
		write, err = cmdutil.LoginFileWriter(o.out)
	} else {
		o.context = cmp.Or(o.context, strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)))
		write, err = a.LoginContextWriter(o.context, host)
	}
	if err != nil {
		return err
	}
	key, csr, err := newKey()
	if err != nil {
		return err
	}
	answer, err := o.signIn(ctx, a, file, csr)
	if err != nil {
		return err
	}
	meta := cmdutil.NewDockerMeta(cmdutil.LoginDescription, tcpHosts(file.Managers()))
	err = write(&cmdutil.ContextFile{CA: file.AuthorityPEM(), Cert: answer.GetCertificate(), Key: key, Meta: meta})
	if err != nil {
		return err
	}
	return o.print(a, host, answer)
}

// signIn gets the token of a job or the code of a person, and exchanges it for a certificate.
func (o *loginOptions) signIn(
	ctx context.Context, a *cmdutil.App, file *loginfile.File, csr []byte,
) (answer *skepv1.SignInResponse, err error) {
	req := &skepv1.SignInRequest{User: file.User, Csr: csr}
	var grant *idtoken.Grant
	if signin.ForPeople(file.Provider) {
		grant, err = o.source.ofPerson(ctx, a, file, csr)
		if err != nil {
			return nil, err
		}
		req.Code = grant.Code
	} else {
		req.Token, err = o.source.ofJob(ctx, a, file)
		if err != nil {
			return nil, err
		}
	}
	if grant != nil && !file.Provider.GetHasSecret() {
		answer, err = exchangePublicCode(ctx, a, file, req, grant.Redeem, o.timeout)
	} else {
		answer, err = exchangeToken(ctx, a, file, req, o.timeout)
	}
	if err != nil {
		return nil, fmt.Errorf("sign in as user %s: %w", file.User, err)
	}
	return answer, nil
}

func readLoginFile(path string) (*loginfile.File, error) {
	in, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("there is no login file %s: ask an admin for one; for a registry, use `skep registry login`", path)
	} else if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(in, maxLoginFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxLoginFileBytes {
		return nil, fmt.Errorf("%s is too large for a login file: name the file from `skep user add --sso`", path)
	}
	file, err := loginfile.Parse(path, data)
	if err != nil {
		return nil, cmdutil.Hint(err, "use the unchanged file from `skep user add --sso` or `skep user renew`")
	}
	return file, nil
}

func (o *loginOptions) print(a *cmdutil.App, host string, answer *skepv1.SignInResponse) error {
	ends := answer.GetEnds().AsTime()
	if a.JSON {
		return a.PrintJSON(map[string]any{
			"user": answer.GetUser(), "identity": answer.GetIdentity(), "role": answer.GetRole(), "ends": ends.Format(time.RFC3339),
			"stacks": append([]string{}, answer.GetStacks()...), "teams": append([]string{}, answer.GetTeams()...),
			"host": host, "file": o.out, "context": o.context,
		})
	}
	access := describeAccess(&skepv1.User{Role: answer.GetRole(), Stacks: answer.GetStacks(), Teams: answer.GetTeams()})
	a.Infof("You are %s, %s, until %s.", users.Who(answer.GetUser(), answer.GetIdentity()), access, ends.Local().Format(dateAndMinute))
	if o.out != "" {
		if a.Getenv("SKEP_HOST") != o.out {
			a.Infof("To use the swarm, set SKEP_HOST=%s", o.out)
		}
		return nil
	}
	a.Infof("To use the swarm with skep and docker, set DOCKER_CONTEXT=%s", o.context)
	for _, name := range []string{"SKEP_HOST", "DOCKER_HOST"} {
		if a.Getenv(name) != "" {
			printWarnings(a, []string{name + " is set, and takes precedence over the context: unset it"})
		}
	}
	return nil
}
