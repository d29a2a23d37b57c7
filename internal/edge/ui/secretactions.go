package ui

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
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
	p.Title, p.Command = "New value for "+name, "skep secret rotate "+quoted(name)+" < FILE"
	value := strings.ReplaceAll(form.Get("value"), "\r\n", "\n") // as browsers send lines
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
	p := &plan{Title: "Roll back the secret " + name, Back: "secrets", Command: "skep secret rollback " + quoted(name)}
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
