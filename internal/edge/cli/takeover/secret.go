package takeover

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// maxSecretSize exceeds the limit of every version of Docker.
const maxSecretSize = 1 << 20

// secrets plans to copy the secrets that a running container on this host has. No API returns their values.
func (m *Move) secrets() {
	for _, s := range m.from.secrets {
		step := Step{Kind: "secret", Name: s.Spec.Name, State: Yours}
		task := m.holder(s.ID)
		switch {
		case m.to.secret(s.Spec.Name) != nil:
			step.State = There
		case hasName(s.Spec.Driver):
			step.Why = "its value comes from the driver " + s.Spec.Driver.Name + ": install that plugin"
		case hasName(s.Spec.Templating):
			step.Why = "it is a template, of which containers have only the result"
		case task == nil:
			step.Why = "the API does not reveal its value, and no running container has it"
		case task.NodeID != m.from.Info.Swarm.NodeID:
			step.Why = fmt.Sprintf("only node %s has its value, in the file %s below Docker's data root",
				m.from.hostname(task.NodeID), secretFile(containerOf(*task), s.ID))
		default:
			id := containerOf(*task)
			step.State, step.do = Copy, func(ctx context.Context) error { return m.copySecret(ctx, s, id) }
		}
		if step.State == Yours {
			step.Command = m.secretCommand(s)
		}
		m.add(step)
	}
}

func hasName(d *swarm.Driver) bool { return d != nil && d.Name != "" }

// secretFile returns where Docker keeps a secret of a running container, relative to its data root.
func secretFile(container, secret string) string {
	return path.Join("containers", container, "mounts", "secrets", secret)
}

// holder returns a running task that has a secret, on this host if there is one.
func (m *Move) holder(secret string) (holder *swarm.Task) {
	for i, t := range m.from.tasks {
		c := t.Spec.ContainerSpec
		if c == nil || t.Status.State != swarm.TaskStateRunning ||
			!slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretID == secret && r.File != nil }) {
			continue
		}
		if t.NodeID != m.from.Info.Swarm.NodeID {
			holder = &m.from.tasks[i]
		} else if slices.ContainsFunc(m.from.containers, func(c container.Summary) bool { return c.ID == containerOf(t) && isActive(c) }) {
			return &m.from.tasks[i]
		}
	}
	return holder
}

// copySecret creates a secret with the value that a container has. The archive API does not see the secrets in a
// container, only the empty files that they are mounted on, so a helper mounts the file that Docker keeps on the host.
func (m *Move) copySecret(ctx context.Context, s swarm.Secret, holder string) error {
	file := mount.Mount{
		Type: mount.TypeBind, Source: path.Join(m.from.Info.DockerRootDir, secretFile(holder, s.ID)), Target: inside, ReadOnly: true,
	}
	err := m.withHelper(ctx, s.ID, file, func(helper string) error {
		data, err := m.from.API.CopyFromContainer(ctx, helper, client.CopyFromContainerOptions{SourcePath: inside})
		if err != nil {
			return err
		}
		defer data.Content.Close() //nolint:errcheck // only read
		s.Spec.Data, err = readSecret(data.Content)
		return err
	})
	if err != nil {
		return fmt.Errorf("read its value from Docker: %w: if that fails again, set it with `%s`", err, m.secretCommand(s))
	}
	if _, err := m.to.API.SecretCreate(ctx, client.SecretCreateOptions{Spec: s.Spec}); err != nil {
		return err
	}
	m.o.Say("created secret %s", s.Spec.Name)
	return nil
}

// readSecret returns the content of the first file in an archive, if that is whole and can be the value of a secret.
func readSecret(from io.Reader) ([]byte, error) {
	archive := tar.NewReader(from)
	h, err := archive.Next()
	if err != nil {
		return nil, err
	}
	if h.Typeflag != tar.TypeReg || h.Size == 0 || h.Size > maxSecretSize {
		return nil, errors.New("its file does not hold a secret")
	}
	return io.ReadAll(archive)
}

// secretCommand returns the command with which the user creates a secret, from a file unless it has a driver.
func (m *Move) secretCommand(s swarm.Secret) string {
	create := []string{"secret", "create"}
	for _, k := range slices.Sorted(maps.Keys(s.Spec.Labels)) {
		create = append(create, "--label", k+"="+s.Spec.Labels[k])
	}
	if hasName(s.Spec.Templating) {
		create = append(create, "--template-driver", s.Spec.Templating.Name)
	}
	if hasName(s.Spec.Driver) {
		return m.to.command(append(create, "--driver", s.Spec.Driver.Name, s.Spec.Name)...)
	}
	return m.to.command(append(create, s.Spec.Name, "FILE")...)
}
