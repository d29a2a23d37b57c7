package sshconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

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
	// slowLogin is when a login is reported as slow. It has no timeout, because ssh may be waiting for the user.
	slowLogin = 15 * time.Second
)

// Server is a host with an account.
type Server struct {
	// Password asks the user for the password of sudo. It is nil if there is no terminal.
	Password func(prompt string) (string, error)
	// ConnectTimeout bounds the wait for the server's SSH greeting, unless the user's configuration has its own.
	ConnectTimeout time.Duration
	// Warn tells the user that a login is slow. It may be nil.
	Warn func(text string)

	spec *ssh.Spec
}

// NewServer returns the server at ssh://[USER@]HOST[:PORT][/SOCKET].
func NewServer(address string) (*Server, error) {
	spec, err := ssh.ParseURL(address)
	if err != nil {
		return nil, fmt.Errorf("host %q: %w", address, err)
	}
	return &Server{spec: spec, ConnectTimeout: 10 * time.Second}, nil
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

// Error returns what was printed, with advice if the server is unreachable.
func (e *LoginError) Error() string {
	lines := slices.Compact(strings.FieldsFunc(e.Printed, func(r rune) bool { return r == '\r' || r == '\n' }))
	if e.IsUnreachable() {
		lines = append(lines, "check that the server is up, and that this machine can reach it")
	}
	return fmt.Sprintf("connect to %s: %s", e.URL,
		cmp.Or(strings.TrimPrefix(strings.Join(lines, "\n"), "skep: "), "the connection was closed"))
}

var networkFailure = regexp.MustCompile(`ssh: connect to host |timed out during banner exchange|Timeout, server .* not responding`)

// IsUnreachable reports whether ssh could not reach the server, or has lost it.
func (e *LoginError) IsUnreachable() bool { return networkFailure.MatchString(e.Printed) }

// config returns the user's configuration for the server, as `ssh -G` prints it.
func (s *Server) config(ctx context.Context) []byte {
	config, _ := exec.CommandContext(ctx, "ssh", append([]string{"-G"}, s.spec.Args()...)...).Output() // the login reports errors
	return config
}

// DirectHost returns the name or address to which ssh connects. It is empty if a jump host or a proxy command reaches the
// server, since the name may mean nothing elsewhere.
func (s *Server) DirectHost(ctx context.Context) string {
	host := s.spec.Host
	for line := range strings.Lines(string(s.config(ctx))) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); {
		case key == "hostname":
			host = value
		case (key == "proxyjump" || key == "proxycommand") && value != "none":
			return ""
		}
	}
	return host
}

// options returns the flags that make ssh give up on a dead server, except those that the user has configured.
func (s *Server) options(ctx context.Context) []string {
	config := s.config(ctx)
	isSet := func(keys string) bool {
		return regexp.MustCompile(`(?m)^(` + keys + `) ([^0n]|n[^o])`).Match(config) // neither 0 nor none
	}
	timeout, flags := s.ConnectTimeout, []string{"-T"}
	if isSet("proxyjump|proxycommand") { // the timeout includes the questions of a jump host
		timeout = 30 * time.Second
	}
	if !isSet("connecttimeout") {
		flags = append(flags, "-o", fmt.Sprintf("ConnectTimeout=%.0f", timeout.Seconds()))
	}
	if !isSet("serveraliveinterval") {
		flags = append(flags, "-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=7")
	}
	return flags
}

// login runs a command on the server, sends it a greeting, and returns the first line that begins with expected.
func (s *Server) login(ctx context.Context, command []string, greeting, expected string) (*process, string, error) {
	args, err := s.spec.Command(s.options(ctx), command...)
	if err != nil {
		return nil, "", err
	}
	slow := time.AfterFunc(slowLogin, func() {
		if s.Warn != nil {
			s.Warn(fmt.Sprintf("the login at %s has taken %s; still waiting", s.URL(), slowLogin))
		}
	})
	defer slow.Stop()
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
			slow.Stop()
			var password string
			password, err = s.askPassword()
			if err != nil {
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
