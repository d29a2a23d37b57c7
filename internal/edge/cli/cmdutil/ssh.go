package cmdutil

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/docker/cli/cli/connhelper/commandconn"
	"github.com/docker/cli/cli/connhelper/ssh"
	"github.com/moby/moby/client"
)

const sshScheme = "ssh://"

// dialStdio is the script that connects an SSH session to the API. A host that has only the docker client may still
// forward to a swarm.
const dialStdio = `if command -v skep >/dev/null; then exec skep "$@"; fi; ` +
	`if command -v docker >/dev/null; then exec docker "$@"; fi; echo skep is not installed there, or not in the PATH >&2; exit 127`

// sshCommand returns the arguments with which ssh reaches the API of an ssh:// endpoint, and the server's name.
func sshCommand(e Endpoint) (args []string, server string, err error) {
	spec, err := ssh.ParseURL(e.Host)
	if err != nil {
		return nil, "", fmt.Errorf("host %q: %w", e.Host, err)
	}
	remote := []string{"sh", "-c", dialStdio, "sh"}
	if e.Engine {
		remote = []string{"docker"}
	}
	if strings.Trim(spec.Path, "/") != "" {
		remote = append(remote, "--host=unix://"+spec.Path)
	}
	args, err = spec.Command([]string{"-o", "ConnectTimeout=30", "-T"}, append(remote, "system", "dial-stdio")...)
	if server = spec.Host; strings.Contains(server, ":") {
		server = "[" + server + "]"
	}
	return args, server, err
}

// overSSH returns the options of a client that runs ssh for each connection.
func overSSH(e Endpoint) ([]client.Opt, error) {
	args, server, err := sshCommand(e)
	return []client.Opt{
		client.WithHost(sshScheme + server),
		client.WithDialContext(func(ctx context.Context, _, _ string) (net.Conn, error) { return commandconn.New(ctx, "ssh", args...) }),
	}, err
}

// sshError reduces the failure of ssh, or of the command that it ran, to what that printed. It returns other errors
// unchanged.
func sshError(host string, err error) error {
	if _, printed, failed := strings.Cut(err.Error(), "stderr="); failed {
		lines := slices.Compact(strings.FieldsFunc(printed, func(r rune) bool { return r == '\r' || r == '\n' }))
		return fmt.Errorf("connect to %s: %s", host, strings.TrimPrefix(strings.Join(lines, "\n"), "skep: "))
	}
	return err
}
