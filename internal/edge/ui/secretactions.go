package ui

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// planRotate rotates a secret. No response contains the new or the old value.
func planRotate(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	// Always include the field, or its value would be echoed as a hidden input.
	p := &plan{Title: "New value for a secret", Back: "secrets", Fields: []field{{Name: "value", Label: "New value", Type: "textarea"}}}
	found, err := c.SecretInspect(ctx, form.Get("secret"), client.SecretInspectOptions{})
	if err != nil {
		return p, err
	}
	name := found.Secret.Spec.Name
	p.Title, p.Command = "New value for "+name, "skep secret rotate "+printable.Command(name)+" < FILE"
	value := typed(form, "value")
	p.Lines = []planfmt.Line{{Text: name + " gets a new value; the current one is kept until the next rotation"}}
	if strings.TrimSpace(value) == "" {
		return p, nil
	}
	answer, err := c.skep.PlanRotation(ctx, found.Secret.ID, skepclient.RotationRequest{Data: []byte(value)})
	if err != nil {
		return p, err
	}
	restarts, _ := planfmt.Lines(answer)
	p.Lines = append(p.Lines, restarts...)
	p.Seen = fmt.Sprint(p.Lines)
	p.Apply = func(ctx context.Context) (string, error) {
		_, err := c.skep.RotateSecret(ctx, found.Secret.ID, skepclient.RotationRequest{Data: []byte(value)})
		return "", err
	}
	return p, nil
}

// planUnrotate restores the previous value of a secret.
func planUnrotate(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	name := form.Get("secret")
	p := &plan{Title: "Roll back the secret " + name, Back: "secrets", Command: "skep secret rollback " + printable.Command(name)}
	answer, err := c.skep.PlanRotation(ctx, name, skepclient.RotationRequest{Rollback: true})
	if err != nil {
		return p, err
	}
	p.show(answer, func(ctx context.Context) (string, error) {
		_, err := c.skep.RollBackSecret(ctx, name, skepclient.RotationRequest{})
		return "", err
	})
	return p, nil
}

// planCreateSecret creates a secret. No response contains its value.
func planCreateSecret(_ context.Context, c *caller, form url.Values) (*plan, error) {
	return planCreate("skep", "secret", form, func(ctx context.Context, name swarm.Annotations, data []byte) error {
		_, err := c.SecretCreate(ctx, client.SecretCreateOptions{Spec: swarm.SecretSpec{Annotations: name, Data: data}})
		return err
	}), nil
}

// planCreateConfig creates a config.
func planCreateConfig(_ context.Context, c *caller, form url.Values) (*plan, error) {
	return planCreate("docker", "config", form, func(ctx context.Context, name swarm.Annotations, data []byte) error {
		_, err := c.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: swarm.ConfigSpec{Annotations: name, Data: data}})
		return err
	}), nil
}

// planCreate returns the plan that creates a secret or a config from the name and the value in a form, as
// the command of a program does.
func planCreate(program, kind string, form url.Values, create func(context.Context, swarm.Annotations, []byte) error) *plan {
	name, value := strings.TrimSpace(form.Get("name")), typed(form, "value")
	p := &plan{Title: "Create a " + kind, Back: "secrets", Fields: []field{
		{Name: "name", Label: "Name", Type: "text", Value: name}, {Name: "value", Label: "Value", Type: "textarea"},
	}}
	if name == "" || value == "" {
		p.Lines = []planfmt.Line{{Text: "The plan appears here as soon as there is a name and a value."}}
		return p
	}
	p.Lines = []planfmt.Line{{Text: "create " + kind + " " + name + " with " + phrase.Plural(len(value), "byte")}}
	if strings.HasSuffix(value, "\n") && kind == "secret" {
		p.Lines[0].More = []string{"the value ends with a line break, which is part of the secret"}
	}
	p.Command, p.Seen = program+" "+kind+" create "+printable.Command(name)+" FILE", name
	p.Apply = func(ctx context.Context) (string, error) {
		return "", create(ctx, swarm.Annotations{Name: name}, []byte(value))
	}
	return p
}
