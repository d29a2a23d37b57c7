package sshconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/connhelper/ssh"
)

// Scheme begins the address of a server.
const Scheme = "ssh://"

const (
	// sudoPrompt is the line with which the server asks for the password of sudo.
	sudoPrompt = "skep-sudo-password"
	// asRoot defines a shell function that runs its arguments as root, and exits. Before it reads a password, it skips
	// the client's greeting, which ends with an empty line.
	asRoot = `as_root() { [ "$(id -u)" != 0 ] || exec "$@"; ` +
		`command -v sudo >/dev/null || { echo "the user is not root, and there is no sudo" >&2; exit 1; }; ` +
		`if ! sudo -n true 2>/dev/null; then while read -r line && [ ${#line} -gt 1 ]; do :; done; echo ` + sudoPrompt + `; ` +
		`IFS= read -r line && printf "%s\n" "$line" | sudo -S -p "" -v || exit; fi; sudo -n "$@"; exit; }; `
	// maxBanner bounds what a login may print before the expected response.
	maxBanner = 64 << 10
)

// Server is a host with an account.
type Server struct {
	// Password asks the user for the password of sudo. It is nil if there is no terminal.
	Password func(prompt string) (string, error)

	spec *ssh.Spec
}

// NewServer returns the server at ssh://[USER@]HOST[:PORT][/SOCKET].
func NewServer(address string) (*Server, error) {
	spec, err := ssh.ParseURL(address)
	if err != nil {
		return nil, fmt.Errorf("host %q: %w", address, err)
	}
	return &Server{spec: spec}, nil
}

// URL returns the server's address with only its host.
func (s *Server) URL() string {
	if strings.Contains(s.spec.Host, ":") {
		return Scheme + "[" + s.spec.Host + "]"
	}
	return Scheme + s.spec.Host
}

// LoginError reports that ssh failed, or the command that it ran.
type LoginError struct{ URL, Printed string }

// Error returns what was printed.
func (e *LoginError) Error() string {
	lines := slices.Compact(strings.FieldsFunc(e.Printed, func(r rune) bool { return r == '\r' || r == '\n' }))
	return fmt.Sprintf("connect to %s: %s", e.URL,
		cmp.Or(strings.TrimPrefix(strings.Join(lines, "\n"), "skep: "), "the connection was closed"))
}

// login runs a command on the server, sends it a greeting, and returns the first line that begins with expected.
func (s *Server) login(ctx context.Context, command []string, greeting, expected string) (*process, string, error) {
	args, err := s.spec.Command([]string{"-o", "ConnectTimeout=30", "-T"}, command...)
	if err != nil {
		return nil, "", err
	}
	p, err := start(args)
	if err != nil {
		return nil, "", &LoginError{s.URL(), err.Error()}
	}
	defer context.AfterFunc(ctx, func() { _ = p.Close() })() // it returns no error
	p.send(greeting)
	var banner strings.Builder
	for err == nil && banner.Len() < maxBanner {
		var line string
		switch line, err = p.ReadString('\n'); {
		case strings.HasPrefix(line, expected):
			return p, line, nil
		case line != sudoPrompt+"\n":
			banner.WriteString(line)
		default:
			var password string
			if password, err = s.askPassword(); err != nil {
				_ = p.Close() // it returns no error
				return nil, "", &LoginError{s.URL(), err.Error()}
			}
			p.send(password + "\n" + greeting)
		}
	}
	return nil, "", cmp.Or[error](ctx.Err(), &LoginError{s.URL(), banner.String() + "\n" + p.lastWords()})
}

func (s *Server) askPassword() (string, error) {
	if s.Password == nil {
		return "", errors.New("the user needs sudo, which needs a password: run the command on a terminal, or log in as root. " +
			"Members of the server's group skep can use a running node without sudo")
	}
	return s.Password("Password for sudo on " + s.spec.Host + ":")
}
