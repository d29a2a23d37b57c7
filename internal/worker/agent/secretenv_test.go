package agent

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

func TestSecretVariables(t *testing.T) {
	w := &worker{cfg: &Config{NodeID: "n1"}, complete: true, secrets: map[string]*api.Secret{
		"id": {Id: "id", Spec: &api.SecretSpec{Data: []byte("for {{.Task.ID}}\n"), Templating: &api.Driver{Name: "golang"}}},
	}}
	one := task("t", api.TaskState_RUNNING)
	one.ServiceAnnotations = &api.Annotations{Name: "web", Labels: map[string]string{secretenv.Label: "PASSWORD=key"}}
	one.GetSpec().GetContainer().Secrets = []*api.SecretReference{
		{SecretId: "id", SecretName: "db", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key"}}},
	}
	opts, err := w.convert(one)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(opts.SecretEnv, []string{"PASSWORD=for t"}) || len(opts.Config.Env) > 0 || len(opts.Files) != 1 {
		t.Errorf("secret variables %q, environment %q, %d files", opts.SecretEnv, opts.Config.Env, len(opts.Files))
	}
	opts, err = w.testContainer(one, containeropt.Hook{Command: []string{"true"}}, t.TempDir())
	if err != nil || len(opts.SecretEnv)+len(opts.Files) > 0 {
		t.Errorf("a restore test gets %+v, %v", opts, err)
	}
}
