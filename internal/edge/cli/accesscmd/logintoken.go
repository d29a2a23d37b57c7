package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/idtoken"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
	"github.com/skep-dev/skep/internal/platform/idp"
)

// tokenVariable is the environment variable with the ID token of a job.
const tokenVariable = "SKEP_ID_TOKEN" //nolint:gosec // only its name

// tokenSource holds the flags that select where `skep login` gets its token.
type tokenSource struct {
	file string
	port uint16
	// hasPort is true if port replaces that of the login file, even if it is zero.
	hasPort bool
	noOpen  bool
}

func (s tokenSource) ofPerson(ctx context.Context, a *cmdutil.App, file *loginfile.File, csr []byte) (*idtoken.Grant, error) {
	if s.file != "" || a.Getenv(tokenVariable) != "" {
		return nil, fmt.Errorf("user %s is for people, who sign in with a browser: remove --token-file and %s, or use the login file of a job",
			file.User, tokenVariable)
	}
	nonce, err := signin.Binding(signin.Audience(file.Authority), file.User, csr)
	if err != nil {
		return nil, err
	}
	port, advice := int(s.port), "choose another port with --port, or none for a free one"
	if fixed := file.Provider.GetCallbackPort(); fixed != 0 && !s.hasPort {
		port, advice = int(fixed), "the provider returns the browser to this port: stop the program that uses it, such as another `skep login`"
	}
	loopback, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return nil, cmdutil.Hint(err, advice)
	}
	defer loopback.Close() //nolint:errcheck // its server may have closed it
	grant, err := idtoken.FromBrowser(ctx, file.Provider, nonce, loopback, func(link string) {
		// Standard output may be JSON. A write error cannot be reported.
		_, _ = fmt.Fprintf(a.Err, "To sign in to the swarm at %s, open this link:\n\n    %s\n\n", file.Manager, link)
		if !s.noOpen {
			openBrowser(context.WithoutCancel(ctx), a, link) // the browser outlives the command
		}
	})
	if err != nil {
		return nil, fmt.Errorf("sign in at provider %s: %w", file.Provider.GetName(), err)
	}
	return grant, nil
}

func (s tokenSource) ofJob(ctx context.Context, a *cmdutil.App, file *loginfile.File) (string, error) {
	audience, gitHubURL := signin.Audience(file.Authority), a.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL")
	switch {
	case s.port != 0 || s.noOpen:
		return "", fmt.Errorf("user %s is for CI jobs, which use no browser: remove --port and --no-open", file.User)
	case s.file == "-":
		return readToken("standard input", a.In)
	case s.file != "":
		return readTokenFile(s.file)
	case a.Getenv(tokenVariable) != "":
		return readToken(tokenVariable, strings.NewReader(a.Getenv(tokenVariable)))
	case gitHubURL != "":
		token, err := idtoken.FromGitHub(ctx, idp.NewClient(file.Provider), gitHubURL, a.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN"), audience)
		if err != nil {
			return "", fmt.Errorf("request a token from %s: %w", file.Provider.GetIssuer(), err)
		}
		return token, nil
	case strings.HasSuffix(file.Provider.GetIssuer(), "/api/actions") && a.Getenv("GITHUB_ACTIONS") != "":
		return "", errors.New("this job cannot request a token from Forgejo Actions: add `enable-openid-connect: true` to it")
	case a.Getenv("GITHUB_ACTIONS") != "":
		return "", errors.New("this job cannot request a token from GitHub Actions: give it the permission `id-token: write`")
	case a.Getenv("GITLAB_CI") != "":
		return "", fmt.Errorf("this job has no token from GitLab: add `id_tokens: {%s: {aud: %q}}` to it", tokenVariable, audience)
	}
	return "", fmt.Errorf("user %s is for CI jobs, and needs a token of %s with the audience %s: pass it in %s or with --token-file",
		file.User, file.Provider.GetIssuer(), audience, tokenVariable)
}

func readTokenFile(path string) (string, error) {
	in, err := os.Open(path)
	if err != nil {
		if _, notToken := idtoken.Read(strings.NewReader(path)); notToken == nil { // the error would print it
			return "", fmt.Errorf("--token-file takes the name of a file: pass the token itself in %s", tokenVariable)
		}
		return "", fmt.Errorf("--token-file: %w", err)
	}
	defer in.Close() //nolint:errcheck // only read
	return readToken(path, in)
}

func readToken(source string, in io.Reader) (string, error) {
	token, err := idtoken.Read(cmdutil.DecodeText(in))
	if err != nil {
		return "", fmt.Errorf("read the token from %s: %w", source, err)
	}
	return token, nil
}
