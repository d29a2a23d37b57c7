package cmdutil

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/moby/moby/client"
	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// SSHServer returns the server at an ssh:// address. On a terminal, it asks for the password of sudo if that is needed.
func (a *App) SSHServer(address string) (*sshconn.Server, error) {
	server, err := sshconn.NewServer(address)
	if f, ok := a.In.(*os.File); err == nil && ok && term.IsTerminal(int(f.Fd())) {
		server.Password = func(prompt string) (string, error) {
			state, err := term.MakeRaw(int(f.Fd())) // so that Ctrl-C ends the prompt, and the echo is restored
			if err != nil {
				return "", err
			}
			defer term.Restore(int(f.Fd()), state) //nolint:errcheck // the terminal may be gone
			password, err := term.NewTerminal(struct {
				io.Reader
				io.Writer
			}{f, a.Err}, "").ReadPassword(prompt + " ")
			if err != nil {
				return "", fmt.Errorf("read the password: %w", err)
			}
			return password, nil
		}
	}
	return server, err
}

// Dial is like the function Dial, but also accepts ssh:// hosts. Their sessions end with the command.
func (a *App) Dial(e Endpoint) (*client.Client, error) {
	if !strings.HasPrefix(e.Host, sshconn.Scheme) {
		return Dial(e)
	}
	server, err := a.SSHServer(e.Host)
	if err != nil {
		return nil, err
	}
	dialer := server.Dialer(e.Engine, strings.TrimPrefix(daemonconfig.DefaultHost, "unix://"))
	a.sessions = append(a.sessions, dialer)
	return client.New(client.WithHost(server.URL()), client.WithUserAgent("skep"),
		client.WithDialContext(func(ctx context.Context, _, _ string) (net.Conn, error) { return dialer.Dial(ctx) }))
}
