package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestSecretVariables(t *testing.T) {
	type edit = func(*api.ServiceSpec)
	label := func(value string) edit { return fixture.WithLabel(secretenv.Label, value) }
	plain := fixture.WithContainer(func(c *api.ContainerSpec) { c.Env = []string{"PASSWORD=s3cret"} })
	secret := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Secrets = []*api.SecretReference{
			{SecretId: "id", SecretName: "db", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key", Uid: "0", Gid: "0"}}},
		}
	})
	o, state := fixture.NewOps(t, nil, fixture.SkepNode("m1", api.NodeRole_MANAGER, "1.0.0", "20"),
		fixture.SkepNode("m2", api.NodeRole_MANAGER, "1.1.0", "21"),
		&api.Secret{Id: "id", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "db"}, Data: []byte("x")}},
		fixture.Service("web", "web"), fixture.Service("old", "old", label("PASSWORD"), plain))
	update := func(name string, edits ...edit) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: name, ServiceVersion: fixture.Version(t, state, model.Services, name), Spec: fixture.Spec(name, edits...),
		})
		return err
	}
	fixture.WantStatus(t, update("web", label("PASSWORD=key"), secret), codes.OK, "")

	misplaced := fixture.WithContainer(func(c *api.ContainerSpec) { c.Labels = map[string]string{secretenv.Label: "PASSWORD"} })
	for want, edits := range map[string][]edit{
		"label skep.secret.env names no secret for variable PASSWORD: deploy with `skep deploy`…": {label("PASSWORD"), plain},
		"label skep.secret.env takes variable PASSWORD from key, which is not…":                   {label("PASSWORD=key")},
		"variable PASSWORD is both in its environment and in label skep.secret.env…":              {label("PASSWORD=key"), secret, plain},
		"label skep.secret.env=A=key,A=key: variable A is listed twice…":                          {label("A=key,A=key"), secret},
		"label skep.secret.env is on its containers…":                                             {misplaced, plain},
	} {
		fixture.WantStatus(t, update("web", edits...), codes.InvalidArgument, "service web: "+want)
	}
	// Version 1.0.0 stored the label without reading it.
	fixture.WantStatus(t, update("old", label("PASSWORD"), plain, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
}
