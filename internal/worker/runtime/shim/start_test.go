package shim

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	runc "github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// counter counts the programs that were started.
type counter struct{ programs int }

func (c *counter) Start(*exec.Cmd) (chan runc.Exit, error) {
	c.programs++
	return nil, nil
}

func (c *counter) StartLocked(cmd *exec.Cmd) (chan runc.Exit, error) { return c.Start(cmd) }
func (c *counter) Wait(*exec.Cmd, chan runc.Exit) (int, error)       { return 0, nil }

func TestStartWithoutProgram(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "a")
	fifo := filepath.Join(dir, "exec.fifo")
	for name, test := range map[string]struct {
		config     string // none if empty
		waits      bool   // the container's init process, as crun leaves it
		subcommand string
		programs   int
	}{
		"crun":             {config: `{"hooks":{"prestart":[]}}`, waits: true, subcommand: "start"},
		"runc":             {config: `{}`, subcommand: "start", programs: 1},
		"hooks after it":   {config: `{"hooks":{"poststart":[{"path":"/x"}]}}`, waits: true, subcommand: "start", programs: 1},
		"no specification": {waits: true, subcommand: "start", programs: 1},
		"another command":  {config: `{}`, waits: true, subcommand: "pause", programs: 1},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			if test.config != "" {
				if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(test.config), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if err := unix.Mkfifo(fifo, 0o600); err != nil {
				t.Fatal(err)
			}
			var first int
			if test.waits {
				var err error
				first, err = unix.Open(fifo, unix.O_RDONLY|unix.O_NONBLOCK, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer unix.Close(first)
			}
			c := &counter{}
			s, cmd := starter{ProcessMonitor: c, programs: new(sealed), pipes: new(execPipes)}, exec.CommandContext(t.Context(), "crun",
				"--root", root,
				"--log", "/l", test.subcommand, "a")
			ended, err := s.StartLocked(cmd) // as containerd does, so that the program ends with the shim
			if err != nil {
				t.Fatal(err)
			}
			if c.programs != test.programs {
				t.Fatalf("%d programs were started, want %d", c.programs, test.programs)
			}
			_, gone := os.Stat(fifo)
			if test.programs > 0 {
				if gone != nil {
					t.Error("the FIFO is gone though the runtime is to start the container")
				}
				return
			}
			if status, err := s.Wait(cmd, ended); status != 0 || err != nil {
				t.Errorf("started with %d, %v", status, err)
			}
			if n, err := unix.Read(first, make([]byte, 2)); n != 1 || err != nil || !os.IsNotExist(gone) {
				t.Errorf("the first process reads %d bytes, %v; FIFO: %v", n, err, gone)
			}
		})
	}
}
