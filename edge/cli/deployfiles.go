package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/edge/cli/compose"
)

// files makes the stack's secrets and configs and puts their ids into the references.
func (p *deployment) files(ctx context.Context) error {
	secrets, configs := map[string]string{}, map[string]string{}
	for _, s := range p.stack.Secrets {
		id, err := p.secret(ctx, s)
		if err != nil {
			return err
		}
		secrets[s.Spec.Name] = id
	}
	for _, c := range p.stack.Configs {
		id, err := p.config(ctx, c)
		if err != nil {
			return err
		}
		configs[c.Spec.Name] = id
	}
	for _, s := range p.stack.Services {
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			r.SecretID = secrets[r.SecretName]
		}
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			r.ConfigID = configs[r.ConfigName]
		}
	}
	return nil
}

func (p *deployment) secret(ctx context.Context, s compose.Secret) (string, error) {
	have, err := p.d.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && s.External:
		return "", missing("secret", s.Spec.Name)
	case errdefs.IsNotFound(err):
		made, err := p.d.SecretCreate(ctx, client.SecretCreateOptions{Spec: s.Spec})
		if err != nil {
			return "", fmt.Errorf("create secret %s: %w", s.Spec.Name, err)
		}
		p.say("created secret %s", s.Spec.Name)
		return made.ID, nil
	case err != nil:
		return "", fmt.Errorf("find secret %s: %w", s.Spec.Name, err)
	case s.External:
		return have.Secret.ID, nil
	}
	// The content of a secret cannot be read back, so the swarm is asked to accept it.
	_, err = p.d.SecretUpdate(ctx, have.Secret.ID, client.SecretUpdateOptions{Version: have.Secret.Version, Spec: s.Spec})
	return have.Secret.ID, immutable(err, "secret", s.Spec.Name)
}

func (p *deployment) config(ctx context.Context, c compose.Config) (string, error) {
	have, err := p.d.ConfigInspect(ctx, c.Spec.Name, client.ConfigInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && c.External:
		return "", missing("config", c.Spec.Name)
	case errdefs.IsNotFound(err):
		made, err := p.d.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: c.Spec})
		if err != nil {
			return "", fmt.Errorf("create config %s: %w", c.Spec.Name, err)
		}
		p.say("created config %s", c.Spec.Name)
		return made.ID, nil
	case err != nil:
		return "", fmt.Errorf("find config %s: %w", c.Spec.Name, err)
	case c.External:
		return have.Config.ID, nil
	case !bytes.Equal(have.Config.Spec.Data, c.Spec.Data):
		return "", immutable(errors.New("its content changed"), "config", c.Spec.Name)
	}
	_, err = p.d.ConfigUpdate(ctx, have.Config.ID, client.ConfigUpdateOptions{Version: have.Config.Version, Spec: c.Spec})
	return have.Config.ID, immutable(err, "config", c.Spec.Name)
}

// immutable explains the refusal to change a secret or config.
func immutable(err error, kind, name string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("update %s %s: %w\n%s", kind, name, err, newName(kind, name))
}

// newName says what to do about a secret or config whose content changed.
func newName(kind, name string) string {
	return fmt.Sprintf("its content differs from what the swarm has, and a %s cannot change: give the new content a new name, for example `name: %s_2`, and the services get that", kind, name)
}

// missing is the error for a secret or config that only the swarm can have.
func missing(kind, name string) error {
	return fmt.Errorf("%s %s is external in the compose file but does not exist: create it with `docker %s create`", kind, name, kind)
}
