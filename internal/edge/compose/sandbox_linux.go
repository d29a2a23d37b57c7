package compose

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// SandboxCommand is the subcommand with which a Sandbox re-executes the program.
const SandboxCommand = "read-compose"

const (
	// sandboxTimeout and maxSandboxOutput limit the duration and the output size of reading one file.
	sandboxTimeout   = 10 * time.Second
	maxSandboxOutput = 64 << 20
	nobodyID         = 65534
	// filesFD is the file descriptor on which the child process receives the files sent with the compose file.
	filesFD = 3
)

// result is the result that the child process returns.
type result struct {
	Stack *Stack
	Binds []Bind
	Error string
}

// Sandbox reads compose files received over the network. A compose file can reference other files, and the sender must
// not read those of this host, so it is parsed by an unprivileged process that sees only the files sent with it.
type Sandbox struct {
	// Program is the path of the executable whose SandboxCommand subcommand calls ServeSandbox.
	Program string
}

// Load parses the text of a compose file.
func (s Sandbox) Load(ctx context.Context, text, name string, with Attachments) (*Stack, error) {
	empty, err := os.MkdirTemp("", "skep-compose-")
	if err != nil {
		return nil, fmt.Errorf("read compose file: %w", err)
	}
	defer os.Remove(empty)                         //nolint:errcheck // it is empty
	if err := os.Chmod(empty, 0o755); err != nil { // the unprivileged process must be able to search it
		return nil, fmt.Errorf("read compose file: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, sandboxTimeout)
	defer cancel()
	c := exec.CommandContext(ctx, s.Program, SandboxCommand, "--", name)
	var out, stderr bytes.Buffer
	c.Dir, c.Env, c.Stdin, c.Stdout, c.Stderr = empty, []string{}, strings.NewReader(text), &out, &stderr
	sent, err := inMemory(with)
	if err != nil {
		return nil, fmt.Errorf("read compose file: %w", err)
	}
	defer sent.Close() //nolint:errcheck // it is in memory
	c.ExtraFiles = []*os.File{sent}
	if len(with.Files) > 0 {
		c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS} // only its own mount namespace has the files
	}
	if err := c.Run(); err != nil {
		return nil, fmt.Errorf("read compose file: %w: %s", err, strings.TrimSpace(stderr.String()))
	}
	var a result
	if err := json.Unmarshal(out.Bytes(), &a); err != nil {
		return nil, fmt.Errorf("read compose file: %w", err)
	}
	if strings.Contains(a.Error, "no such file or directory") {
		a.Error += "\nthis file was not uploaded with the compose file: drop both together, or their folder, or run `skep deploy` where they are"
	}
	if a.Error != "" {
		return nil, errors.New(a.Error)
	}
	a.Stack.Binds = a.Binds
	return a.Stack, nil
}

// inMemory writes attachments to an in-memory file, because they may contain secrets.
func inMemory(with Attachments) (*os.File, error) {
	data, err := json.Marshal(with)
	if err != nil {
		return nil, err
	}
	f, err := privateFile()
	if err != nil {
		return nil, err
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// unpack extracts the files sent with a compose file into the current directory, in memory that is freed when the
// process exits.
func unpack(files map[string][]byte) error {
	if len(files) == 0 {
		return nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	if err := errors.Join(syscall.Mount("skep", dir, "tmpfs", syscall.MS_NOSUID|syscall.MS_NODEV|syscall.MS_NOEXEC, "mode=755"),
		syscall.Chdir(dir)); err != nil {
		return fmt.Errorf("mount tmpfs: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it was only written to
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Clean("/" + name)[1:] // this directory becomes the root
		if err := errors.Join(root.MkdirAll(filepath.Dir(path), 0o755), root.WriteFile(path, files[name], 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// ServeSandbox drops the privileges and file system access of the process, reads a compose file from standard input
// and writes the result. The current directory must be empty.
func ServeSandbox(ctx context.Context, name string, out io.Writer) error {
	var with Attachments
	if err := json.NewDecoder(os.NewFile(filesFD, "files")).Decode(&with); err != nil {
		return fmt.Errorf("read the uploaded files: %w", err)
	}
	if err := unpack(with.Files); err != nil {
		return fmt.Errorf("unpack the uploaded files: %w", err)
	}
	if err := errors.Join(syscall.Chroot("."), syscall.Chdir("/")); err != nil {
		return fmt.Errorf("chroot: %w", err)
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobodyID), syscall.Setuid(nobodyID)); err != nil {
		return fmt.Errorf("drop privileges: %w", err)
	}
	var a result
	stack, err := Load(ctx, Options{Files: []string{"-"}, Name: name, Stored: with.Stored})
	if err == nil {
		err = stack.refuseRelativeBinds()
	}
	if err != nil {
		a.Error = err.Error()
	} else {
		a.Stack, a.Binds = stack, stack.Binds
	}
	data, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if len(data) > maxSandboxOutput {
		return errors.New("the stack is too large")
	}
	_, err = out.Write(data)
	return err
}
