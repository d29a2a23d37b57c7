package importcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
)

// dockerHost is where Docker Engine listens.
const dockerHost = "unix:///var/run/docker.sock"

// readSides reads both engines.
func readSides(ctx context.Context, a *cmdutil.App, docker string) (from, to *takeover.Side, err error) {
	to, err = readSkep(ctx, a)
	if err != nil {
		return nil, nil, err
	}
	from, err = readDocker(ctx, a, docker)
	if err != nil {
		return nil, nil, errors.Join(err, to.API.Close())
	}
	return from, to, nil
}

// readDocker reads the Docker Engine that a context or an address names.
func readDocker(ctx context.Context, a *cmdutil.App, docker string) (_ *takeover.Side, err error) {
	source, words := cmdutil.Endpoint{Host: dockerHost}, []string{"docker", "-H", dockerHost}
	switch {
	case strings.Contains(docker, "://"):
		source, words = cmdutil.Endpoint{Host: docker}, []string{"docker", "-H", docker}
		err = cmdutil.CheckClientHost(docker)
	case docker != "" && docker != "default":
		source, err = a.ReadContext(docker)
		words = []string{"docker", "--context", docker}
	}
	if err != nil {
		return nil, err
	}
	source.Engine = true
	side, isSkep, err := readSide(ctx, a, source, words...)
	switch {
	case client.IsErrConnectionFailed(err):
		return nil, fmt.Errorf("no Docker Engine answers at %s: start it, or name another one, as a docker context or an address: %w",
			source.Host, err)
	case err != nil:
		return nil, fmt.Errorf("read Docker Engine at %s: %w", source.Host, err)
	case isSkep:
		//nolint:staticcheck // Skep is a name
		return nil, fmt.Errorf("Skep itself answers at %s: name the Docker Engine to take over from, as a docker context or an address",
			source.Host)
	}
	return side, nil
}

// readSkep reads the Skep node. It ignores DOCKER_HOST and contexts, which may mean Docker here.
func readSkep(ctx context.Context, a *cmdutil.App) (*takeover.Side, error) {
	target := cmp.Or(a.Host, a.Getenv("SKEP_HOST"), daemonconfig.DefaultHost)
	if first, rest, _ := strings.Cut(target, ","); strings.Contains(rest, "://") { // the import is about one node
		target = first
	}
	if err := cmdutil.CheckClientHost(target); err != nil {
		return nil, err
	}
	side, isSkep, err := readSide(ctx, a, cmdutil.Endpoint{Host: target}, "docker", "-H", target)
	switch {
	case client.IsErrConnectionFailed(err):
		return nil, fmt.Errorf("no Skep node answers at %s: start one with `skep up`, or name another with -H: %w", target, err)
	case err != nil:
		return nil, err
	case !isSkep:
		return nil, fmt.Errorf("no Skep node but another engine answers at %s: name the Skep node with -H", target)
	}
	return side, nil
}

func readSide(ctx context.Context, a *cmdutil.App, e cmdutil.Endpoint, docker ...string) (_ *takeover.Side, isSkep bool, _ error) {
	c, err := a.Dial(e)
	if err != nil {
		return nil, false, err
	}
	s, err := takeover.Read(ctx, c, docker...)
	var version client.ServerVersionResult
	if err == nil {
		version, err = c.ServerVersion(ctx, client.ServerVersionOptions{})
	}
	if failed, ok := errors.AsType[*sshconn.LoginError](err); ok {
		err = failed // not a daemon that is down
	}
	if err != nil {
		return nil, false, errors.Join(err, c.Close())
	}
	return s, version.Platform.Name == "Skep", nil
}
