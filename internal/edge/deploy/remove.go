package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

// Object is a service, secret, config or network of a stack.
type Object struct {
	Kind, Name, ID string
	// IsRotated marks a rotated secret and its former values. They outlive the stack, whose data may need them.
	IsRotated bool
	// CurrentName is set for a secret: its own name or, for a former value, that of the secret that had it.
	CurrentName string
}

// ObjectsOf returns the objects of a stack, in the order in which they can be removed.
func ObjectsOf(ctx context.Context, d *client.Client, stack string) (objects []Object, err error) {
	services, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(stack)})
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	secrets, err := d.SecretList(ctx, client.SecretListOptions{Filters: StackFilter(stack)})
	if err != nil {
		return nil, fmt.Errorf("list secrets: %w", err)
	}
	configs, err := d.ConfigList(ctx, client.ConfigListOptions{Filters: StackFilter(stack)})
	if err != nil {
		return nil, fmt.Errorf("list configs: %w", err)
	}
	networks, err := d.NetworkList(ctx, client.NetworkListOptions{Filters: StackFilter(stack)})
	if err != nil {
		return nil, fmt.Errorf("list networks: %w", err)
	}
	for _, s := range services.Items {
		objects = append(objects, Object{Kind: "service", Name: s.Spec.Name, ID: s.ID})
	}
	rotated := map[string]bool{}
	for _, s := range secrets.Items {
		rotated[s.Spec.Name] = s.Spec.Labels[secretspec.RotatedLabel] != ""
	}
	for _, s := range secrets.Items {
		current := cmp.Or(s.Spec.Labels[secretspec.FormerSecretLabel], s.Spec.Name)
		objects = append(objects, Object{Kind: "secret", Name: s.Spec.Name, ID: s.ID, IsRotated: rotated[current], CurrentName: current})
	}
	for _, c := range configs.Items {
		objects = append(objects, Object{Kind: "config", Name: c.Spec.Name, ID: c.ID})
	}
	for _, n := range networks.Items { // tasks that are still stopping do not block the removal
		objects = append(objects, Object{Kind: "network", Name: n.Name, ID: n.ID})
	}
	return objects, nil
}

// Remove removes the objects that ObjectsOf returned for a stack, and reports each. It stops at a service that it cannot
// remove. Rotated secrets and the objects that other services use stay, and the rest is still removed.
func Remove(ctx context.Context, d *client.Client, stack string, objects []Object, report func(format string, values ...any)) error {
	var errs []error
	var kept []string
	for _, o := range objects {
		if o.IsRotated {
			kept = append(kept, o.Name)
			continue
		}
		switch err := o.remove(ctx, d); {
		case err == nil || errdefs.IsNotFound(err):
			report("removed %s %s", o.Kind, o.Name)
		case o.Kind == "service":
			return fmt.Errorf("remove service %s: %w", o.Name, err)
		case strings.Contains(err.Error(), clustervol.SecretInUse): // the volume outlives the stack
			report("kept secret %s, which a cluster volume needs", o.Name)
		case o.Kind == "network" && errdefs.IsPermissionDenied(err) && !stackname.Contains(stack, o.Name):
			report("kept network %s, which only an admin may remove", o.Name)
		default:
			errs = append(errs, fmt.Errorf("remove %s %s: %w", o.Kind, o.Name, err))
		}
	}
	if len(kept) > 0 {
		slices.Sort(kept)
		report("kept the values of rotated secrets for the next deployment: `skep secret rm %s` deletes them", strings.Join(kept, " "))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w\nthe rest of the stack is removed: run `skep rm %s` again when nothing else uses these", err, stack)
	}
	return nil
}

func (o Object) remove(ctx context.Context, d *client.Client) (err error) {
	switch o.Kind {
	case "service":
		_, err = d.ServiceRemove(ctx, o.ID, client.ServiceRemoveOptions{})
	case "secret":
		_, err = d.SecretRemove(ctx, o.ID, client.SecretRemoveOptions{})
	case "config":
		_, err = d.ConfigRemove(ctx, o.ID, client.ConfigRemoveOptions{})
	default:
		_, err = d.NetworkRemove(ctx, o.ID, client.NetworkRemoveOptions{})
	}
	return err
}

// PauseGit pauses the git connection of a stack that is about to be removed, if it has one. Removing the last service
// does that too, but a stack may have none yet.
func PauseGit(ctx context.Context, api *skepclient.Client, stack string, contents *skepv1.StackContents) error {
	if !contents.GetHasGitConnection() {
		return nil
	}
	_, err := api.ControlGit(ctx, &skepv1.ControlGitRequest{Stack: stack, Action: skepv1.ControlGitRequest_PAUSE})
	return err
}

// DescribeKept says what stays of a stack's contents, apart from its data, when it is removed without being purged.
func DescribeKept(stack string, contents *skepv1.StackContents) (lines []string) {
	if names := contents.GetVariables(); len(names) > 0 {
		lines = append(lines, "its variables stay: "+phrase.Few(names))
	}
	if contents.GetInMaintenance() {
		lines = append(lines, "its maintenance page stays on for the next deployment")
	}
	if contents.GetHasGitConnection() {
		lines = append(lines, DescribeKeptGit(stack))
	}
	return lines
}

// DescribeKeptGit says what becomes of the git connection of a removed stack.
func DescribeKeptGit(stack string) string {
	return fmt.Sprintf("its git connection stays, and is paused: `skep git resume %s` deploys it again, "+
		"and `skep git rm %[1]s` deletes it", stack)
}

// ForPurge divides the objects of a stack into those that a purge removes, rotated secrets included, and those that
// stay because their IDs are in usedElsewhere. The former values of such a secret stay too.
func ForPurge(objects []Object, usedElsewhere []string) (removed, kept []Object) {
	isUsed := map[string]bool{} // by the name of the current version
	key := func(o Object) string { return o.Kind + "/" + cmp.Or(o.CurrentName, o.Name) }
	for _, o := range objects {
		isUsed[key(o)] = isUsed[key(o)] || slices.Contains(usedElsewhere, o.ID)
	}
	for _, o := range objects {
		o.IsRotated = false
		if isUsed[key(o)] {
			kept = append(kept, o)
		} else {
			removed = append(removed, o)
		}
	}
	return removed, kept
}
