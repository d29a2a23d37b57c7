package sshconn

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// exitTimeout is how long ssh may take to end.
const exitTimeout = 2 * time.Second

// process is a running ssh, whose standard input and output are a connection.
type process struct {
	*bufio.Reader

	cmd     *exec.Cmd
	in, out *os.File
	exited  chan struct{}
	stderr  bytes.Buffer // valid when exited is closed
}

// start runs ssh on the user's terminal, where it can ask for a passphrase or confirm a host key.
func start(args []string) (*process, error) {
	program, err := exec.LookPath("ssh")
	if err != nil {
		return nil, errors.New("the program ssh is not in the PATH: install OpenSSH's client")
	}
	if runtime.GOOS != "windows" { // after Ctrl-C, a command still needs the connection to cancel its work
		program, args = "/bin/sh", append([]string{"-c", `trap '' INT; exec "$0" "$@"`, program}, args...)
	}
	stdin, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close() //nolint:errcheck // the child has its own
	out, stdout, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	defer stdout.Close() //nolint:errcheck // the child has its own
	p := &process{Reader: bufio.NewReader(out), in: in, out: out, exited: make(chan struct{})}
	p.cmd = exec.Command(program, args...) //nolint:noctx // it outlives the request that needed it first
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = stdin, stdout, &p.stderr
	p.cmd.WaitDelay = 100 * time.Millisecond // a ProxyCommand or a ControlMaster may keep standard error open
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(err, in.Close(), out.Close())
	}
	go func() {
		_ = p.cmd.Wait() // standard error says more
		close(p.exited)
	}()
	return p, nil
}

func (p *process) Write(b []byte) (int, error) { return p.in.Write(b) }

func (p *process) send(text string) {
	_, _ = io.WriteString(p, text) // the next read reports that ssh has ended
}

func (p *process) CloseWrite() error { return p.in.Close() }

// Close ends ssh. SIGTERM lets it restore the terminal if it is asking a question.
func (p *process) Close() error {
	_ = p.in.Close() // it may be closed already
	if p.cmd.Process.Signal(syscall.SIGTERM) != nil || !p.awaitExit() {
		_ = p.cmd.Process.Kill() // it may have ended
	}
	<-p.exited
	_ = p.out.Close() // it may be closed already
	return nil
}

func (p *process) awaitExit() bool {
	select {
	case <-p.exited:
		return true
	case <-time.After(exitTimeout):
		return false
	}
}

// lastWords returns what ssh printed before it ended.
func (p *process) lastWords() string {
	p.awaitExit()
	_ = p.Close() // it returns no error
	return p.stderr.String()
}

func (*process) LocalAddr() net.Addr              { return &net.UnixAddr{Net: "ssh"} }
func (*process) RemoteAddr() net.Addr             { return &net.UnixAddr{Net: "ssh"} }
func (*process) SetDeadline(time.Time) error      { return nil }
func (*process) SetReadDeadline(time.Time) error  { return nil }
func (*process) SetWriteDeadline(time.Time) error { return nil }
