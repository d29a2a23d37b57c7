package sshconn

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/skep-dev/skep/internal/core/printable"
)

// commandLoop runs each line of its input, and then prints $0 and the exit code. It removes its directory at the end.
const commandLoop = `PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin; dir=$(mktemp -d) && cd "$dir" || exit; trap : PIPE HUP; ` +
	`while IFS= read -r line; do (eval "$line") 2>&1; echo "$0 $?"; done; rm -rf "$dir"`

// ErrFailed is the error of a command whose exit code is not 0.
var ErrFailed = errors.New("the command failed")

// Shell runs commands as root in a temporary directory of a server, one at a time. They travel on standard input, so
// the arguments of shell builtins appear in no process list.
type Shell struct {
	server  *Server
	process *process
	marker  string
}

// Shell logs in. The caller closes the result.
func (s *Server) Shell(ctx context.Context) (*Shell, error) {
	marker := rand.Text()
	p, _, err := s.login(ctx, []string{"sh", "-c", asRoot + `as_root sh -c "$0" "$1"`, commandLoop, marker}, "\n", marker)
	if err != nil {
		return nil, err
	}
	return &Shell{server: s, process: p, marker: marker}, nil
}

// Close logs out.
func (s *Shell) Close() {
	_ = s.process.CloseWrite() // it may be closed already
	s.process.lastWords()
}

// Run runs a command line, and copies what it prints to out.
func (s *Shell) Run(ctx context.Context, line string, out io.Writer) error {
	return s.run(ctx, "exec </dev/null; "+line, strings.NewReader(""), out)
}

// Output is Run for a command whose output is needed.
func (s *Shell) Output(ctx context.Context, line string) (string, error) {
	var out strings.Builder
	err := s.Run(ctx, line, &out)
	return strings.TrimSpace(out.String()), err
}

// Upload writes a file to the temporary directory.
func (s *Shell) Upload(ctx context.Context, name string, data []byte) error {
	var out strings.Builder
	// The rest of the data must not become commands if the disk is full.
	line := fmt.Sprintf("head -c %d | { cat >%s || { cat >/dev/null; exit 1; }; }", len(data), printable.Command(name))
	if err := s.run(ctx, line, bytes.NewReader(data), &out); err != nil {
		return fmt.Errorf("upload %s: %w: %s", name, err, strings.TrimSpace(out.String()))
	}
	return nil
}

func (s *Shell) run(ctx context.Context, line string, in io.Reader, out io.Writer) error {
	if strings.Contains(line, "\n") {
		return errors.New("an argument contains a line break: remove it")
	}
	defer context.AfterFunc(ctx, func() { _ = s.process.Close() })() // it returns no error
	_, err := io.Copy(s.process, io.MultiReader(strings.NewReader(line+"\n"), in))
	for err == nil {
		line, err = s.process.ReadString('\n')
		text, code, ended := strings.Cut(line, s.marker+" ")
		_, _ = io.WriteString(out, text) // the command must be read to its end
		if ended && code == "0\n" {
			return nil
		} else if ended {
			return ErrFailed
		}
	}
	return cmp.Or[error](ctx.Err(), &LoginError{s.server.URL(), s.process.lastWords()})
}
