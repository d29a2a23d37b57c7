package convert

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
)

// StoreSecretSpec converts a secret spec to its stored form.
func StoreSecretSpec(s swarm.SecretSpec) *api.SecretSpec {
	return &api.SecretSpec{
		Annotations: storeAnnotations(s.Annotations), Data: slices.Clone(s.Data),
		Driver: storeDriver(s.Driver), Templating: storeDriver(s.Templating),
	}
}

// DockerSecret converts a secret to the Docker API form, without its data.
func DockerSecret(s *api.Secret) swarm.Secret {
	return swarm.Secret{
		ID: s.GetId(), Meta: meta(s.GetMeta()),
		Spec: swarm.SecretSpec{
			Annotations: dockerAnnotations(s.GetSpec().GetAnnotations()),
			Driver:      dockerDriver(s.GetSpec().GetDriver()), Templating: dockerDriver(s.GetSpec().GetTemplating()),
		},
	}
}

// StoreConfigSpec converts a config spec to its stored form.
func StoreConfigSpec(s swarm.ConfigSpec) *api.ConfigSpec {
	return &api.ConfigSpec{
		Annotations: storeAnnotations(s.Annotations), Data: slices.Clone(s.Data), Templating: storeDriver(s.Templating),
	}
}

// DockerConfig converts a config to the Docker API form.
func DockerConfig(c *api.Config) swarm.Config {
	return swarm.Config{
		ID: c.GetId(), Meta: meta(c.GetMeta()),
		Spec: swarm.ConfigSpec{
			Annotations: dockerAnnotations(c.GetSpec().GetAnnotations()),
			Data:        slices.Clone(c.GetSpec().GetData()), Templating: dockerDriver(c.GetSpec().GetTemplating()),
		},
	}
}
