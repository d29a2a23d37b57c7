package cmdutil

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// SSHServer returns the server at an ssh:// address. On a terminal, it asks for the password of sudo if that is needed.
func (a *App) SSHServer(address string) (*sshconn.Server, error) {
	server, err := sshconn.NewServer(address)
	if err != nil {
		return nil, err
	}
	server.Warn = a.Warn
	if TerminalWidth(a.Err) > 0 {
		server.Password = a.askPassword
	}
	return server, nil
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
	}{tty, Raw(a.Err)}, "").ReadPassword(prompt + " ")
	if err != nil {
		return "", errors.New("no password was given")
	}
	return password, nil
}
