package composegen_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/composegen"
)

// load loads a text in an empty directory.
func load(t *testing.T, name, text string) *compose.Stack {
	t.Helper()
	path := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	loaded, err := compose.Load(t.Context(), compose.Options{Files: []string{path}, Name: name})
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return loaded
}

func running(loaded *compose.Stack) composegen.Stack {
	s := composegen.Stack{Name: loaded.Name}
	for _, one := range loaded.Services {
		s.Services = append(s.Services, one.Spec)
	}
	return s
}

func textOf(t *testing.T, s composegen.Stack) string {
	t.Helper()
	text, err := s.Text()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// edit replaces pairs of strings in the text of a stack, and returns the stack to deploy.
func edit(t *testing.T, s composegen.Stack, pairs ...string) *compose.Stack {
	t.Helper()
	text := textOf(t, s)
	edited := load(t, s.LoadName(), strings.NewReplacer(pairs...).Replace(text))
	if err := s.Merge(load(t, s.LoadName(), text), edited); err != nil {
		t.Fatal(err)
	}
	return edited
}

func wantSpecs(t *testing.T, want []swarm.ServiceSpec, got *compose.Stack) {
	t.Helper()
	a, _ := json.MarshalIndent(want, "", " ")
	b, _ := json.MarshalIndent(running(got).Services, "", " ")
	if diff := cmp.Diff(strings.Split(string(a), "\n"), strings.Split(string(b), "\n")); diff != "" {
		t.Errorf("specs (-want +got):\n%s", diff)
	}
}

// TestRoundTrip checks that the text alone reproduces the specs of real files, without the files that those refer to.
func TestRoundTrip(t *testing.T) {
	tests, _ := filepath.Glob("../compose/testdata/*/compose.yaml")
	examples, _ := filepath.Glob("../../../examples/*/compose.yaml")
	if len(tests) == 0 || len(examples) == 0 {
		t.Fatal("no compose files")
	}
	for _, path := range slices.Concat(tests, examples) {
		t.Run(filepath.Base(filepath.Dir(path)), func(t *testing.T) {
			if filepath.Base(filepath.Dir(path)) == "prometheus" { // its user writes one of its files
				dir := t.TempDir()
				if err := errors.Join(os.CopyFS(dir, os.DirFS(filepath.Dir(path))), os.WriteFile(dir+"/htpasswd.txt", []byte("x"), 0o600)); err != nil {
					t.Fatal(err)
				}
				path = dir + "/compose.yaml"
			}
			env := strings.Fields("TOKEN=x ADDRESS=192.0.2.1 DB_PASSWORD=x S3_ENDPOINT=x S3_BUCKET=x KEY_ID=x KEY_SECRET=x")
			original, err := compose.Load(t.Context(), compose.Options{Files: []string{path}, Env: env})
			if err != nil {
				t.Fatal(err)
			}
			s := running(original)
			unchanged := edit(t, s)
			wantSpecs(t, s.Services, unchanged)
			for _, spec := range s.Services {
				if p := spec.TaskTemplate.ContainerSpec.Privileges; p != nil && p.Seccomp != nil && p.Seccomp.Profile != nil {
					p.Seccomp = nil
					if *p == (swarm.Privileges{}) { // only Merge keeps a profile
						spec.TaskTemplate.ContainerSpec.Privileges = nil
					}
				}
			}
			again := load(t, s.Name, textOf(t, s))
			for _, spec := range slices.Concat(s.Services, running(again).Services) {
				for _, a := range spec.TaskTemplate.Networks {
					slices.Sort(a.Aliases) // those of links follow the service's name
				}
			}
			wantSpecs(t, s.Services, again)
		})
	}
}

func TestSpecialCharacters(t *testing.T) {
	for _, value := range []string{
		"$HOME", "$$", "${A:-$2y$05$abc}", "a\r\nb\n", "\n\tx", " x ", "", "yes", "null", "0755", "1e3", "# x", "a: b", `"'\`, "*a", "2001-01-01",
	} {
		s := running(load(t, "shop", "services: {web: {image: app}}"))
		c := s.Services[0].TaskTemplate.ContainerSpec
		c.Env, c.Args, c.Labels["a$b"] = []string{"A=" + value, "BARE"}, []string{value}, value
		wantSpecs(t, s.Services, load(t, "shop", textOf(t, s)))
	}
}

// updated returns a stack with settings that no file can express, and a name that Compose does not accept.
func updated(t *testing.T) composegen.Stack {
	t.Helper()
	s := running(load(t, "shop", `services: {web: {image: "app:1", environment: {A: one}, security_opt: [no-new-privileges]}}`))
	web := &s.Services[0]
	c := web.TaskTemplate.ContainerSpec
	s.Name, web.Name, web.Labels[stackname.Label], c.Labels[stackname.Label] = "Shop", "Shop_web", "Shop", "Shop"
	web.TaskTemplate.Networks = nil
	web.TaskTemplate.Placement = &swarm.Placement{Platforms: []swarm.Platform{{OS: "linux", Architecture: "amd64"}}}
	c.Image += "@sha256:" + strings.Repeat("a", 64)
	c.Privileges.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeCustom, Profile: []byte("{}")}
	c.Mounts = []mount.Mount{
		{Type: mount.TypeBind, Source: "/one", Target: "/a"},
		{Type: mount.TypeBind, Source: "/two", Target: "/b", BindOptions: &mount.BindOptions{CreateMountpoint: true}},
	}
	return s
}

func TestMergeChangesOnlyEdits(t *testing.T) {
	for name, c := range map[string]struct {
		from, to string
		change   func(*swarm.ServiceSpec, *swarm.ContainerSpec)
	}{
		"variable": {"A: one", "A: two", func(_ *swarm.ServiceSpec, c *swarm.ContainerSpec) { c.Env = []string{"A=two"} }},
		"mount":    {"/one:/a", "/three:/a", func(_ *swarm.ServiceSpec, c *swarm.ContainerSpec) { c.Mounts[0].Source = "/three" }},
		"removal":  {"- no-new-privileges", "[]", func(_ *swarm.ServiceSpec, c *swarm.ContainerSpec) { c.Privileges.NoNewPrivileges = false }},
		"mode": {"replicas: 1", "mode: global", func(s *swarm.ServiceSpec, _ *swarm.ContainerSpec) {
			s.Mode = swarm.ServiceMode{Global: new(swarm.GlobalService)}
		}},
		"image": {"app:1", "app:2", func(s *swarm.ServiceSpec, c *swarm.ContainerSpec) {
			c.Image, s.Labels[compose.LabelImage], s.TaskTemplate.Placement.Platforms = "app:2", "app:2", nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := edit(t, updated(t), c.from, c.to), updated(t).Services
			c.change(&want[0], want[0].TaskTemplate.ContainerSpec)
			wantSpecs(t, want, got)
			notes := strings.Join(got.Notes, "\n")
			if !strings.Contains(notes, "Seccomp.Profile") || !strings.Contains(notes, "CreateMountpoint") || len(got.Networks) > 0 {
				t.Errorf("notes %q, networks %v", notes, got.Networks)
			}
		})
	}
}

func TestMergeKeepsConcurrentChanges(t *testing.T) {
	s := running(load(t, "shop", "services: {web: {image: app, user: alice}}"))
	text := textOf(t, s)
	s.Services[0].Mode.Replicated.Replicas = new(uint64(5))
	s.Services[0].TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretName: "key"}}
	s.Services = append(s.Services, swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "plugin"}})
	edited := load(t, "shop", strings.Replace(text, "alice", "bob", 1))
	if err := s.Merge(load(t, "shop", text), edited); err != nil {
		t.Fatal(err)
	}
	s.Services[0].TaskTemplate.ContainerSpec.User = "bob"
	wantSpecs(t, s.Services[:1], edited)
	if len(edited.Secrets) != 1 || !slices.Equal(edited.Inactive, []string{"plugin"}) {
		t.Errorf("secrets %v, inactive services %v", edited.Secrets, edited.Inactive)
	}
}

func TestEditKeepsSecretVariable(t *testing.T) {
	stack := func(user string) composegen.Stack {
		return running(load(t, "shop", `services: {web: {image: app, user: `+user+`, environment: {PASSWORD: s3cret},
  deploy: {labels: {skep.secret.env: PASSWORD}}}}`))
	}
	if text := textOf(t, stack("alice")); strings.Contains(text, "s3cret") {
		t.Errorf("the file has the value:\n%s", text)
	}
	edited := edit(t, stack("alice"), "alice", "bob")
	wantSpecs(t, stack("bob").Services, edited)
	if s := edited.Secrets; len(s) != 1 || s[0].Spec.Name != "shop_web.env.PASSWORD" || !s[0].External {
		t.Errorf("the secrets are %+v", s)
	}
}
