package shim

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"google.golang.org/protobuf/types/known/emptypb"
)

// acceptAll is a task service that starts no process.
type acceptAll struct{ taskapi.TTRPCTaskService }

func (acceptAll) Exec(context.Context, *taskapi.ExecProcessRequest) (*emptypb.Empty, error) {
	return new(emptypb.Empty), nil
}

func (acceptAll) Start(context.Context, *taskapi.StartRequest) (*taskapi.StartResponse, error) {
	return new(taskapi.StartResponse), nil
}

func (acceptAll) CloseIO(context.Context, *taskapi.CloseIORequest) (*emptypb.Empty, error) {
	return new(emptypb.Empty), nil
}

func (acceptAll) Delete(context.Context, *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	return new(taskapi.DeleteResponse), nil
}

// linkedPipe returns the ends of a new pipe, and a link to it.
func linkedPipe(t *testing.T) (r, w *os.File, link string) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeFiles([]*os.File{r, w}) })
	link, err = LinkPipe(t.TempDir(), w)
	if err != nil {
		t.Fatal(err)
	}
	return r, w, link
}

// TestExecOutlivesTheDaemon checks that an exec uses the daemon's own pipes, and notices nothing when that closes them.
func TestExecOutlivesTheDaemon(t *testing.T) {
	inR, inW, stdin := linkedPipe(t)
	outR, outW, stdout := linkedPipe(t)
	_, _, stderr := linkedPipe(t)
	tasks := NewTasks(t.Context(), acceptAll{})
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(tasks.Exec(t.Context(), &taskapi.ExecProcessRequest{ID: "task", ExecID: "x", Stdin: stdin, Stdout: stdout, Stderr: stderr}))
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "echo first; cat; echo last", "--pid-file", "/bundle/x.pid")
	tasks.pipes.connect(cmd)
	must(nil, cmd.Start())
	must(tasks.Start(t.Context(), &taskapi.StartRequest{ID: "task", ExecID: "x"}))
	first := make([]byte, 6)
	if _, err := io.ReadFull(outR, first); err != nil || !bytes.Equal(first, []byte("first\n")) {
		t.Fatalf("%q, %v", first, err)
	}

	closeFiles([]*os.File{inR, inW, outR, outW})
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		t.Fatalf("the process has taken the daemon's exit for the end of its input: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	must(tasks.CloseIO(t.Context(), &taskapi.CloseIORequest{ID: "task", ExecID: "x", Stdin: true}))
	if err := <-ended; err != nil {
		t.Errorf("the process could not write its last line: %v", err)
	}
	must(tasks.Delete(t.Context(), &taskapi.DeleteRequest{ID: "task", ExecID: "x"}))
	if len(tasks.pipes.byExec) > 0 {
		t.Error("the pipes are still open")
	}
}

func TestLinkToAnotherFileIsRefused(t *testing.T) {
	_, _, link := linkedPipe(t)
	_, _, otherPipe := linkedPipe(t)
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{otherPipe, file} {
		_ = os.Remove(link)
		if err := os.Symlink(target, link); err != nil {
			t.Fatal(err)
		}
		err := new(execPipes).open(&taskapi.ExecProcessRequest{Stdout: link})
		if err == nil || !strings.Contains(err.Error(), "is closed") {
			t.Errorf("a link to %s: %v", target, err)
		}
	}
}
