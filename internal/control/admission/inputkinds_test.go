package admission_test

import (
	"context"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestRefusedInputs has an operator supply each kind of input that is declared as refused, for a service with host access.
func TestRefusedInputs(t *testing.T) {
	anna, o, state := fixture.Teams(t)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		service := fixture.Service("agent", "shop_agent")
		service.PreviousSpec = fixture.Spec("shop_agent", fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: "/", Target: "/host"}}
			c.Secrets, c.Configs = []*api.SecretReference{{SecretName: "shop_input"}}, []*api.ConfigReference{{ConfigName: "shop_input"}}
		}))
		return tx.Create(service)
	}); err != nil {
		t.Fatal(err)
	}
	name, data := &api.Annotations{Name: "shop_input"}, []byte("x")
	supply := map[string]func(context.Context) error{
		model.Secrets.String(): func(ctx context.Context) error {
			_, err := o.CreateSecret(ctx, &api.CreateSecretRequest{Spec: &api.SecretSpec{Annotations: name, Data: data}})
			return err
		},
		model.Configs.String(): func(ctx context.Context) error {
			_, err := o.CreateConfig(ctx, &api.CreateConfigRequest{Spec: &api.ConfigSpec{Annotations: name, Data: data}})
			return err
		},
	}
	for _, k := range kinds.All() {
		switch try := supply[k.Name]; {
		case (try != nil) != (k.Input == kinds.ChangeRefused):
			t.Errorf("%s: its declaration and the cases of this test differ", k.Name)
		case try == nil:
		default:
			if err := try(anna); err == nil || !strings.Contains(err.Error(), "needs the role admin") {
				t.Errorf("an operator supplies a %s: %v", k.Name, err)
			}
			if err := try(t.Context()); err != nil {
				t.Errorf("an admin supplies a %s: %v", k.Name, err)
			}
		}
	}
}
