package ops

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// payloadSpec is what the specs of secrets and configs have in common.
type payloadSpec interface {
	proto.Message
	GetAnnotations() *api.Annotations
	GetData() []byte
}

// onlyLabels refuses a new spec of a secret or config that changes more than its labels.
func onlyLabels[S payloadSpec](old, wanted S) error {
	same := model.Clone(wanted)
	if a := same.GetAnnotations(); a != nil {
		a.Labels, a.Indices = old.GetAnnotations().GetLabels(), old.GetAnnotations().GetIndices()
	}
	if !proto.Equal(old, same) {
		return invalid("only updates to Labels are allowed")
	}
	return nil
}

// removePayload deletes the secret or config with an id, unless the spec of a service uses it.
func (o *Ops) removePayload(ctx context.Context, table model.Table, id string, uses func(c *api.ContainerSpec, id string) bool) error {
	if err := needID(id); err != nil {
		return err
	}
	return o.update(ctx, func(tx *store.Tx) error {
		old, err := lookup[model.Object](tx.Snapshot(), table, id)
		if err != nil {
			return err
		}
		users := referencedBy(tx.Snapshot(), func(c *api.ContainerSpec) bool { return uses(c, id) })
		if len(users) == 0 {
			return tx.Remove(table, id)
		}
		plural := ""
		if len(users) > 1 {
			plural = "s"
		}
		return invalid("%s '%s' is in use by the following service%s: %s", table, model.NameOf(old), plural, strings.Join(users, ", "))
	})
}

// referencedBy lists the names of the services whose specs satisfy uses. Those outside the scope share one placeholder.
func referencedBy(s *store.Snapshot, uses func(*api.ContainerSpec) bool) []string {
	var names []string
	hidden := false
	for service := range s.Whole().Services() {
		c := service.GetSpec().GetTask().GetContainer()
		switch {
		case c == nil || !uses(c):
		case s.Sees(service):
			names = append(names, service.GetSpec().GetAnnotations().GetName())
		default:
			hidden = true
		}
	}
	if hidden {
		names = append(names, "one of another stack")
	}
	return names
}

func usesSecret(c *api.ContainerSpec, id string) bool {
	for _, ref := range c.GetSecrets() {
		if ref.GetSecretId() == id {
			return true
		}
	}
	return false
}

func usesConfig(c *api.ContainerSpec, id string) bool {
	for _, ref := range c.GetConfigs() {
		if ref.GetConfigId() == id {
			return true
		}
	}
	return false
}
