package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// files creates the stack's secrets and configs and puts their ids into the references.
func (p *Deployment) files(ctx context.Context) error {
	var writes []func() storedFile
	for _, s := range p.stack.Secrets {
		writes = append(writes, func() storedFile { return p.secret(ctx, s).named("secret", s.Spec.Name) })
	}
	for _, c := range p.stack.Configs {
		writes = append(writes, func() storedFile { return p.config(ctx, c).named("config", c.Spec.Name) })
	}
	stored := make([]storedFile, len(writes))
	var failed atomic.Bool
	parallel.ForEach(p.o.Concurrency, writes, func(i int, write func() storedFile) {
		if failed.Load() {
			return
		}
		stored[i] = write()
		if stored[i].err != nil {
			failed.Store(true)
		}
	})
	ids := map[objectKey]string{}
	var failure error
	for _, f := range stored {
		ids[f.objectKey], failure = f.id, cmp.Or(failure, f.err)
		if f.created {
			p.report("created %s %s", f.kind, f.name)
		}
		if f.updated {
			p.report("updated %s %s to version %s", f.kind, f.name, f.version)
		}
		if f.updated && f.kind == "secret" {
			p.newSecrets = append(p.newSecrets, f)
		}
	}
	if failure != nil {
		return p.afterNewSecrets(ctx, failure)
	}
	for _, s := range p.stack.Services {
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			r.SecretID = ids[objectKey{"secret", r.SecretName}]
		}
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			r.ConfigID = ids[objectKey{"config", r.ConfigName}]
		}
	}
	return nil
}

// storedFile is the outcome of storing a secret or a config.
type storedFile struct {
	objectKey

	id, version      string
	created, updated bool
	err              error
	// value is that of an updated secret, and formerAt is when its former value was stored.
	value    string
	formerAt time.Time
}

func (f storedFile) named(kind, name string) storedFile {
	f.objectKey = objectKey{kind, name}
	return f
}

// keptSecret returns the ID of a secret that is known to keep its value, or "".
func (p *Deployment) keptSecret(ctx context.Context, s compose.Secret) string {
	key := objectKey{"secret", s.Spec.Name}
	if id := p.unchangedFiles[key]; id != "" || !p.kept[key] {
		return id
	}
	have, err := p.existingSecret(ctx, s.Spec.Name)
	if err == nil { // the swarm checks the version, and records the file's value to tell it from a rotated one
		_, err = p.docker.SecretUpdate(ctx, have.ID, client.SecretUpdateOptions{Version: have.Version, Spec: s.Spec})
	}
	if err != nil {
		return ""
	}
	return have.ID
}

// keepsConfig reports whether the plan has found a version of a config unchanged.
func (p *Deployment) keepsConfig(ctx context.Context, c swarm.Config) bool {
	if !p.kept[objectKey{"config", c.Spec.Name}] {
		return false
	}
	before, _ := p.configID(ctx, c.Spec.Name) // "" after an error
	return before == c.ID
}

func (p *Deployment) secret(ctx context.Context, s compose.Secret) storedFile {
	if id := p.keptSecret(ctx, s); id != "" {
		return storedFile{id: id}
	}
	have, err := p.docker.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && s.External:
		return storedFile{err: missingSecret(s)}
	case errdefs.IsNotFound(err):
		made, err := p.docker.SecretCreate(ctx, client.SecretCreateOptions{Spec: s.Spec})
		if err != nil {
			return storedFile{err: fmt.Errorf("create secret %s: %w", s.Spec.Name, err)}
		}
		return storedFile{id: made.ID, created: true}
	case err != nil:
		return storedFile{err: fmt.Errorf("find secret %s: %w", s.Spec.Name, err)}
	case s.External:
		return storedFile{id: have.Secret.ID}
	}
	// The content of a secret cannot be read back, so the swarm decides whether it is new.
	_, err = p.docker.SecretUpdate(ctx, have.Secret.ID,
		client.SecretUpdateOptions{Version: have.Secret.Version, Spec: s.Spec})
	if err != nil {
		return storedFile{err: notUpdated(err, "secret", s.Spec.Name)}
	}
	now, err := p.docker.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
	if err != nil {
		return storedFile{err: fmt.Errorf("find secret %s: %w", s.Spec.Name, err)}
	}
	return storedFile{
		id: now.Secret.ID, updated: now.Secret.ID != have.Secret.ID,
		version: now.Secret.Spec.Labels[secretspec.SecretVersionLabel],
		value:   string(s.Spec.Data), formerAt: have.Secret.CreatedAt,
	}
}

func (p *Deployment) config(ctx context.Context, c compose.Config) storedFile {
	if id := p.unchangedFiles[objectKey{"config", c.Spec.Name}]; id != "" {
		return storedFile{id: id}
	}
	have, err := p.docker.ConfigInspect(ctx, c.Spec.Name, client.ConfigInspectOptions{})
	switch {
	case errdefs.IsNotFound(err) && c.External:
		return storedFile{err: missing("config", c.Spec.Name)}
	case errdefs.IsNotFound(err):
		made, err := p.docker.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: c.Spec})
		if err != nil {
			return storedFile{err: fmt.Errorf("create config %s: %w", c.Spec.Name, err)}
		}
		return storedFile{id: made.ID, created: true}
	case err != nil:
		return storedFile{err: fmt.Errorf("find config %s: %w", c.Spec.Name, err)}
	case c.External || p.keepsConfig(ctx, have.Config):
		return storedFile{id: have.Config.ID}
	}
	_, err = p.docker.ConfigUpdate(ctx, have.Config.ID,
		client.ConfigUpdateOptions{Version: have.Config.Version, Spec: c.Spec})
	if err != nil {
		return storedFile{err: notUpdated(err, "config", c.Spec.Name)}
	}
	now, err := p.docker.ConfigInspect(ctx, c.Spec.Name, client.ConfigInspectOptions{})
	if err != nil {
		return storedFile{err: fmt.Errorf("find config %s: %w", c.Spec.Name, err)}
	}
	return storedFile{
		id: now.Config.ID, updated: now.Config.ID != have.Config.ID,
		version: now.Config.Spec.Labels[secretspec.ConfigVersionLabel],
	}
}

// afterNewSecrets adds to the error of a deployment which secrets it has changed. A timeout says nothing about them.
func (p *Deployment) afterNewSecrets(ctx context.Context, err error) error {
	if err == nil || len(p.newSecrets) == 0 || StateOf(err) == deployments.TimedOut {
		return err
	}
	var names []string
	for _, f := range p.newSecrets {
		names = append(names, f.name)
	}
	if StateOf(err) == deployments.Refused {
		return fmt.Errorf("%w\nthe new value of %s is stored, but no service has it yet", err, strings.Join(names, ", "))
	}
	return fmt.Errorf("%w\nthis deployment gave %s a new value: if it is wrong, %s, and deploy again",
		err, strings.Join(names, ", "), p.restoreAdvice(ctx))
}

// restoreAdvice says how to get the former values of the new secrets back.
func (p *Deployment) restoreAdvice(ctx context.Context) string {
	const byHand = "restore the file or variable"
	list, err := p.skep.ListVariablesForDeployment(ctx, p.stack.Name)
	if err != nil || len(list.GetStacks()) == 0 {
		return byHand
	}
	var names []string
	for _, f := range p.newSecrets {
		changed := variables.ChangedIn(list.GetStacks()[0], f.value, f.formerAt)
		if len(changed) == 0 {
			return byHand
		}
		names = append(names, changed...)
	}
	slices.Sort(names)
	return "run `" + variables.RollbackCommand(p.stack.Name, slices.Compact(names)) + "`"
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
		"for example `name: %s_2`, or write external: true", refusal, kind, name)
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
