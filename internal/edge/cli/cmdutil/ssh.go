package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"

	"github.com/moby/moby/client"
	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// SSHServer returns the server at an ssh:// address. On a terminal, it asks for the password of sudo if that is needed.
func (a *App) SSHServer(address string) (*sshconn.Server, error) {
	server, err := sshconn.NewServer(address)
	if err == nil && TerminalWidth(a.Err) > 0 {
		server.Password = a.askPassword
	}
	return server, err
}

// askPassword reads from the terminal, also if standard input is redirected.
func (a *App) askPassword(prompt string) (string, error) {
	name := "/dev/tty"
	if runtime.GOOS == "windows" {
		name = "CONIN$"
	}
	tty, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return "", fmt.Errorf("ask for the password of sudo: %w", err)
	}
	defer tty.Close()                         //nolint:errcheck // only read from
	state, err := term.MakeRaw(int(tty.Fd())) // so that Ctrl-C ends the prompt, and the echo is restored
	if err != nil {
		return "", fmt.Errorf("ask for the password of sudo: %w", err)
	}
	defer term.Restore(int(tty.Fd()), state) //nolint:errcheck // the terminal may be gone
	password, err := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{tty, a.Err}, "").ReadPassword(prompt + " ")
	if err != nil {
		return "", errors.New("no password was given")
	}
	return password, nil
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
