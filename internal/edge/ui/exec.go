package ui

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// The limits of what the web UI shows of a command.
const (
	execTime  = time.Minute
	execBytes = 256 << 10
)

// noProgram is the exit code of a command that does not exist.
const noProgram = 127

// planExec runs a command in a task of a service, without input, and shows its output.
func planExec(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	s, p, err := c.serviceOf(ctx, form, "Run a command in")
	if err != nil {
		return nil, err
	}
	tasks, err := c.runningTasks(ctx, s)
	if err != nil {
		return p, err
	}
	names := slices.Sorted(maps.Keys(tasks))
	name, command := cmp.Or(form.Get("task"), names[0]), strings.TrimSpace(form.Get("line"))
	p.Fields = []field{
		{Name: "line", Label: "Shell command, or a JSON list of arguments", Type: "text", Value: command},
		{Name: "task", Label: "Task", Type: "select", Value: name, Options: names},
	}
	container := tasks[name]
	if container == "" {
		return p, model.Errorf(model.Precondition, "task %s no longer runs: choose another", name)
	}
	if command == "" {
		return p, nil
	}
	args := []string{"sh", "-c", command}
	if list := []string(nil); json.Unmarshal([]byte(command), &list) == nil && len(list) > 0 {
		args = list
	}
	p.Lines = []planfmt.Line{{Text: "run the command in " + name + ", without input, and show its output for up to a minute"}}
	p.Command, p.Seen = "skep exec "+name+" "+printable.Command(args...), container+" "+command
	p.Apply = func(ctx context.Context) (string, error) { return c.exec(ctx, container, args) }
	return p, nil
}

// runningTasks returns the containers of a service by the names of their tasks. There is at least one.
func (c *caller) runningTasks(ctx context.Context, s swarm.Service) (map[string]string, error) {
	list, err := c.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", s.ID).Add("desired-state", "running")})
	if err != nil {
		return nil, err
	}
	containers := map[string]string{}
	for _, t := range list.Items {
		slot := t.NodeID
		if t.Slot != 0 {
			slot = strconv.Itoa(t.Slot)
		}
		if t.Status.State == swarm.TaskStateRunning && t.Status.ContainerStatus != nil {
			containers[s.Spec.Name+"."+slot] = t.Status.ContainerStatus.ContainerID
		}
	}
	if len(containers) == 0 {
		return nil, model.Errorf(model.Precondition, "no task of service %s runs", s.Spec.Name)
	}
	return containers, nil
}

// exec runs a command, and returns its output with a last line that says how it has ended.
func (c *caller) exec(ctx context.Context, container string, args []string) (string, error) {
	made, err := c.ExecCreate(ctx, container, client.ExecCreateOptions{Cmd: args, AttachStdout: true, AttachStderr: true})
	if err != nil {
		return "", err
	}
	stream, err := c.startExec(ctx, made.ID)
	if err != nil {
		return "", err
	}
	limited, cancel := context.WithTimeout(ctx, execTime)
	defer cancel()
	context.AfterFunc(limited, func() { _ = stream.Close() }) // which ends the copy
	var out bytes.Buffer
	rest := &io.LimitedReader{R: stream, N: execBytes}
	_, err = stdcopy.StdCopy(&out, &out, rest)
	var end string
	switch state, inspectErr := c.ExecInspect(ctx, made.ID, client.ExecInspectOptions{}); {
	case rest.N == 0:
		end = "the output is too long, and the command may still run: use skep exec"
	case ctx.Err() != nil:
		end = "your session has ended, or your permissions have changed"
	case limited.Err() != nil:
		end = "the command has not ended within a minute, and may still run: use skep exec"
	case err != nil || inspectErr != nil || state.Running:
		end = fmt.Sprint("the output is incomplete: ", cmp.Or(err, inspectErr, errors.New("the connection was lost")))
	case state.ExitCode == noProgram:
		end = "exit code 127, which means that a program is missing: skep exec --image busybox runs those of another image"
	default:
		end = fmt.Sprint("exit code ", state.ExitCode)
	}
	return strings.ToValidUTF8(strings.TrimRight(out.String(), "\n")+"\n["+end+"]", "?"), nil
}

// startExec starts a command, and returns its multiplexed output. Docker's client cannot, as it would dial a connection.
func (c *caller) startExec(ctx context.Context, id string) (io.ReadCloser, error) {
	address := "http://skep/v" + httpapi.MaxVersion + "/exec/" + id + "/start"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader("{}"))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return resp.Body, nil
	}
	defer resp.Body.Close() //nolint:errcheck // in memory
	refusal := struct{ Message string }{resp.Status}
	_ = json.NewDecoder(resp.Body).Decode(&refusal) // otherwise the status is the message
	return nil, httpapi.Errorf(resp.StatusCode, "%s", refusal.Message)
}
