// Package provision turns a server that is reachable over SSH into a node: it installs Skep, checks the host and runs
// `skep up` there. It also upgrades a node. Every step can be repeated. It keeps no state, and leaves the choice of
// addresses to `skep up`.
package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/engineversion"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// Host is a server with an open shell. Out receives the progress.
type Host struct {
	Shell *sshconn.Shell
	Out   io.Writer
}

func (h Host) printf(format string, values ...any) {
	_, _ = fmt.Fprintf(h.Out, format+"\n", values...) // a write error cannot be reported
}

// query runs a command that may fail, such as skep on a host without it.
func (h Host) query(ctx context.Context, line string) (string, error) {
	return h.Shell.Output(ctx, "{ "+line+"; } 2>/dev/null || true")
}

// Daemon is what a host's daemon reports of itself. It is empty if none runs.
type Daemon struct {
	// Version is that of Skep, without its commit.
	Version string
	Swarm   swarm.Info
}

// Daemon asks the daemon that runs on the host.
func (h Host) Daemon(ctx context.Context) (Daemon, error) {
	// The input stays open until the response has arrived, because its end would cancel the request.
	response, err := h.query(ctx, `rm -f done; mkfifo done; { printf 'GET /info HTTP/1.0\r\n\r\n'; cat done; } | `+
		`timeout -s KILL 20 skep system dial-stdio 3>done; [ $? != 137 ] || echo frozen`)
	var info struct {
		ServerVersion string
		Swarm         swarm.Info
	}
	switch _, body, found := strings.Cut(response, "\r\n\r\n"); {
	case err != nil:
	case response == "frozen":
		err = errors.New("the server's daemon has not responded for 20s: run `skep restart` there")
	case found:
		err = json.Unmarshal([]byte(body), &info)
	}
	return Daemon{Version: Release(engineversion.Skep(info.ServerVersion)), Swarm: info.Swarm}, err
}

// Membership returns what the host's daemon reports of its swarm. It is empty if none runs.
func (h Host) Membership(ctx context.Context) (swarm.Info, error) {
	d, err := h.Daemon(ctx)
	return d.Swarm, err
}

// EngineNodeID returns the node ID that the host's docker client reports, or "".
func (h Host) EngineNodeID(ctx context.Context) (string, error) {
	return h.query(ctx, "timeout 20 docker info --format '{{.Swarm.NodeID}}'")
}

// Check prints the findings of `skep check`, and reports whether a firewall of the host drops the swarm's traffic.
func (h Host) Check(ctx context.Context) (firewall bool, _ error) {
	out, err := h.query(ctx, "skep check --json")
	if err != nil {
		return false, err
	}
	var report struct {
		Checks []struct{ Name, State, Text, Remedy string }
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		return false, fmt.Errorf("read the result of `skep check`: %w", err)
	}
	for _, c := range report.Checks {
		switch {
		case c.State != "missing" && c.State != "warning":
		case strings.HasPrefix(c.Name, "firewall"):
			firewall = true
			h.printf("%s: %s", c.Name, c.Text)
		default:
			h.printf("warning: %s: %s", c.Name, strings.TrimSuffix(c.Text+"; "+c.Remedy, "; "))
		}
	}
	return firewall, nil
}

// Up runs `skep up`, with a token on its standard input.
func (h Host) Up(ctx context.Context, token string, args []string) error {
	h.printf("running `skep up` on the server; the commands that it suggests are for the server too")
	err := h.Shell.Run(ctx, "cd /; echo "+printable.Command(token)+" | skep up "+printable.Command(args...), h.Out)
	if errors.Is(err, sshconn.ErrFailed) {
		return errors.New("`skep up` failed on the server: remove the cause, and repeat this command. Flags after -- are passed to `skep up`")
	}
	return err
}
