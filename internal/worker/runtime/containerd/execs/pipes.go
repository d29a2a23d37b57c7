package execs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/containerd/containerd/v2/pkg/cio"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/spool"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// pipes are the streams of an exec without a terminal. The shim passes them on to the process, and copies nothing.
type pipes struct {
	config cio.Config
	// own stay open until the end. The others do until the exec has started, or its output would end at once.
	own, others []*os.File
	outputs     sync.WaitGroup
	// closeOthers is idempotent. copy starts to copy the streams.
	closeOthers, copy func()
}

// newPipes creates the pipes, with links in dir. input may be nil. They belong to the root user of the
// container, so that its programs can open /dev/stdout.
func newPipes(dir string, input io.Reader, stdout, stderr io.Writer, owner userns.Mapping) (*pipes, error) {
	p := new(pipes)
	p.closeOthers = sync.OnceFunc(func() {
		for _, link := range []string{p.config.Stdin, p.config.Stdout, p.config.Stderr} {
			_ = os.Remove(link) // it may not exist
		}
		closeFiles(p.others)
	})
	var failure error
	add := func(isInput bool) (own *os.File, path string) {
		own, other, err := os.Pipe()
		if err != nil {
			failure = err
			return nil, ""
		}
		if isInput { // a shim that copies opens its end only after the start, and a write must not fail before that
			own, other = other, own
			p.own = append(p.own, own, other)
		} else {
			p.own, p.others = append(p.own, own), append(p.others, other)
		}
		path, err = shim.LinkPipe(dir, other)
		failure = errors.Join(failure, err, other.Chown(int(owner.UID), int(owner.GID)))
		return own, path
	}
	var toInput, fromStdout, fromStderr *os.File
	if input != nil {
		toInput, p.config.Stdin = add(true)
	}
	fromStdout, p.config.Stdout = add(false)
	fromStderr, p.config.Stderr = add(false)
	if failure != nil {
		p.Cancel()
		return nil, fmt.Errorf("create the streams of an exec: %w", failure)
	}
	p.copy = func() {
		if input != nil {
			go func() {
				_, _ = spool.Copy(toInput, input) // the process need not read all of it
				_ = toInput.Close()
			}()
		}
		p.outputs.Go(func() { _, _ = draining{stdout}.ReadFrom(fromStdout) }) // the queue of the output has the error
		p.outputs.Go(func() { _, _ = draining{stderr}.ReadFrom(fromStderr) })
	}
	return p, nil
}

// started begins to copy. The output of a failed start is only the runtime's error, which the caller has too.
func (p *pipes) started() {
	p.closeOthers()
	p.copy()
}

// Config implements cio.IO.
func (p *pipes) Config() cio.Config { return p.config }

// Wait implements cio.IO.
func (p *pipes) Wait() { p.outputs.Wait() }

// Cancel implements cio.IO.
func (p *pipes) Cancel() {
	p.closeOthers()
	closeFiles(p.own)
}

// Close implements cio.IO.
func (p *pipes) Close() error {
	p.Cancel()
	return nil
}

func closeFiles(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // it may be closed already
	}
}
