package deploy

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// files creates the stack's secrets and configs and puts their ids into the references.
func (p *Deployment) files(ctx context.Context) error {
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

func (p *Deployment) secret(ctx context.Context, s compose.Secret) (string, error) {
	if id := p.unchangedFiles[objectKey{"secret", s.Spec.Name}]; id != "" {
		return id, nil
	}
	have, err := p.docker.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && s.External:
		return "", missingSecret(s)
	case errdefs.IsNotFound(err):
		made, err := p.docker.SecretCreate(ctx, client.SecretCreateOptions{Spec: s.Spec})
		if err != nil {
			return "", fmt.Errorf("create secret %s: %w", s.Spec.Name, err)
		}
		p.report("created secret %s", s.Spec.Name)
		return made.ID, nil
	case err != nil:
		return "", fmt.Errorf("find secret %s: %w", s.Spec.Name, err)
	case s.External:
		return have.Secret.ID, nil
	}
	// The content of a secret cannot be read back, so the swarm decides whether it is new.
	if _, err = p.docker.SecretUpdate(ctx, have.Secret.ID,
		client.SecretUpdateOptions{Version: have.Secret.Version, Spec: s.Spec}); err != nil {
		return "", notUpdated(err, "secret", s.Spec.Name)
	}
	now, err := p.docker.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
	if err != nil {
		return "", fmt.Errorf("find secret %s: %w", s.Spec.Name, err)
	}
	if now.Secret.ID != have.Secret.ID {
		p.newSecrets = append(p.newSecrets, s.Spec.Name)
		p.report("updated secret %s to version %s", s.Spec.Name, now.Secret.Spec.Labels[model.SecretVersionLabel])
	}
	return now.Secret.ID, nil
}

func (p *Deployment) config(ctx context.Context, c compose.Config) (string, error) {
	if id := p.unchangedFiles[objectKey{"config", c.Spec.Name}]; id != "" {
		return id, nil
	}
	have, err := p.docker.ConfigInspect(ctx, c.Spec.Name, client.ConfigInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && c.External:
		return "", missing("config", c.Spec.Name)
	case errdefs.IsNotFound(err):
		made, err := p.docker.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: c.Spec})
		if err != nil {
			return "", fmt.Errorf("create config %s: %w", c.Spec.Name, err)
		}
		p.report("created config %s", c.Spec.Name)
		return made.ID, nil
	case err != nil:
		return "", fmt.Errorf("find config %s: %w", c.Spec.Name, err)
	case c.External:
		return have.Config.ID, nil
	}
	if _, err = p.docker.ConfigUpdate(ctx, have.Config.ID,
		client.ConfigUpdateOptions{Version: have.Config.Version, Spec: c.Spec}); err != nil {
		return "", notUpdated(err, "config", c.Spec.Name)
	}
	now, err := p.docker.ConfigInspect(ctx, c.Spec.Name, client.ConfigInspectOptions{})
	if err != nil {
		return "", fmt.Errorf("find config %s: %w", c.Spec.Name, err)
	}
	if now.Config.ID != have.Config.ID {
		p.report("updated config %s to version %s", c.Spec.Name, now.Config.Spec.Labels[model.ConfigVersionLabel])
	}
	return now.Config.ID, nil
}

// afterNewSecrets adds to the error of a deployment which secrets it has changed.
func (p *Deployment) afterNewSecrets(err error) error {
	if err == nil || len(p.newSecrets) == 0 {
		return err
	}
	return fmt.Errorf("%w\nthis deployment gave %s a new value: if it is wrong, restore the file and deploy again",
		err, strings.Join(p.newSecrets, ", "))
}

// notUpdated is the error for a secret or config that the swarm does not update.
func notUpdated(err error, kind, name string) error {
	return fmt.Errorf("update %s %s: %s", kind, name, explainImmutable(err.Error(), kind, name))
}

// explainImmutable adds the next step to a refusal to change the content of a secret or config.
func explainImmutable(refusal, kind, name string) string {
	if !strings.Contains(refusal, "only updates to Labels") {
		return refusal
	}
	return fmt.Sprintf("%s\nthe %s exists with other content, and belongs to another stack or to none: choose another name, "+
		"for example `name: %s_2`, or write external: true. "+
		"Before Skep 0.7.0, managers change no secret or config", refusal, kind, name)
}

// missingSecret is the error for a secret that neither the project nor the swarm has.
func missingSecret(s compose.Secret) error {
	if s.Absent == "" {
		return missing("secret", s.Spec.Name)
	}
	return fmt.Errorf("%s, and the swarm has no secret %s either: provide the value, or store it with `skep secret create %[2]s FILE`",
		s.Absent, s.Spec.Name)
}

// missing is the error for a secret or config that only the swarm can have.
func missing(kind, name string) error {
	command := "skep secret create"
	if kind == "config" {
		command = "docker config create"
	}
	return fmt.Errorf("%s %s is external in the compose file but does not exist: create it with `%s %[2]s FILE`", kind, name, command)
}
