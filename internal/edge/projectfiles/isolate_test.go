package projectfiles_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// isolated returns the mounts of the service web in the copy s, and then the bind mounts that remain.
func isolated(t *testing.T, mounts, volumes string, dirs ...*skepv1.SourceDirectory) (string, error) {
	t.Helper()
	t.Chdir(t.TempDir())
	check(t, os.WriteFile("compose.yaml", fmt.Appendf(nil, "services: {web: {image: a, volumes: [%s]}}\nvolumes: {%s}", mounts, volumes), 0o600))
	stack, err := compose.Load(t.Context(), compose.Options{Name: "s"})
	check(t, err)
	if err := projectfiles.Isolate(stack, &skepv1.StackCopy{Stack: "s", Source: "shop", Directories: dirs}); err != nil {
		return "", err
	}
	var words []string
	for _, m := range stack.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type == "bind" {
			if !m.ReadOnly && !strings.HasPrefix(m.Source, stack.Dir) {
				words = append(words, "writes "+m.Source)
			}
			continue
		}
		if m.Type != "volume" || m.VolumeOptions.DriverConfig != nil || len(stack.Volumes) > 0 {
			t.Errorf("%s is no plain volume: %+v", m.Target, m)
		}
		name := m.Source
		for _, path := range []string{"/srv/a", "/srv/a/b", "/srv/app.db", "/run/postgresql", "/tmp", "/dev/shm/db"} {
			name = strings.Replace(name, projectfiles.Name("s", path), "("+path+")", 1)
		}
		words = append(words, m.Target+"="+name+m.VolumeOptions.Subpath+map[bool]string{true: ":ro"}[m.ReadOnly])
	}
	for _, b := range stack.Binds {
		words = append(words, "binds "+b.Target)
	}
	return strings.Join(words, " "), nil
}

func TestIsolate(t *testing.T) {
	dir := func(target, path string, isFile bool) []*skepv1.SourceDirectory {
		return []*skepv1.SourceDirectory{{Service: "web", Target: target, Path: path, File: isFile}}
	}
	for _, c := range []struct {
		name, mounts, volumes, want string
		dirs                        []*skepv1.SourceDirectory
	}{
		{name: "own volume", mounts: "db:/a", volumes: "db: {}", want: "/a=s_db"},
		{name: "fixed name", mounts: "db:/a", volumes: "db: {name: shop_db}", want: "/a=s_shop_db"},
		{name: "external and read-only", mounts: "'db:/a:ro'", volumes: "db: {external: true}", want: "/a=s_db:ro"},
		{name: "driver", mounts: "db:/a", volumes: "db: {driver_opts: {type: none, o: bind, device: /srv/a}}", want: "/a=s_db"},
		{name: "cluster", mounts: "{type: cluster, source: 'group:fast', target: /a}", want: "/a=s_group-fast"},
		{name: "directory", mounts: "/srv/a/:/a, '/srv/a:/r:ro'", want: "/a=(/srv/a) /r=(/srv/a):ro"},
		{name: "part of a directory", mounts: "/srv/a:/a, /srv/a/b:/b", want: "/a=(/srv/a) /b=(/srv/a)b"},
		{
			name: "part with a backup of its own", mounts: "/srv/a:/a, '/srv/a/b:/b:ro'", dirs: dir("/b", "/srv/a/b", false),
			want: "/a=(/srv/a) /a/b=(/srv/a/b) /b=(/srv/a/b):ro",
		},
		{name: "read from above", mounts: "'/srv:/all:ro', /srv/a:/a", want: "/a=(/srv/a) /all/a=(/srv/a):ro binds /all"},
		{name: "file", mounts: "/srv/app.db:/db", dirs: dir("/db", "/srv/app.db", true), want: "/db=(/srv/app.db)app.db"},
		{name: "directory of sockets", mounts: "/run/postgresql:/s", want: "/s=(/run/postgresql)"},
		{name: "no data", mounts: "'/srv/a:/a:ro', /run/docker.sock:/d, /dev/null:/n", want: "writes /run/docker.sock writes /dev/null binds /a binds /d binds /n"},
		{name: "system", mounts: "/etc/localtime:/a, /:/host", want: "binds /a binds /host"},
		{name: "temporary files", mounts: "/tmp:/a, /dev/shm/db:/b", want: "/a=(/tmp) /b=(/dev/shm/db)"},
		{name: "data of the project", mounts: "./data:/a", dirs: dir("/a", "/home/shop/data", false), want: "/a=s_data"},
		{name: "file of the project", mounts: "./a.conf:/a", dirs: dir("/a", "/home/shop/a.conf", true), want: "binds /a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, err := isolated(t, c.mounts, c.volumes, c.dirs...); err != nil || got != c.want {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}

func TestIsolateKeepsVolumesApart(t *testing.T) {
	got, err := isolated(t, "db:/a, other:/b", "db: {}, other: {name: db}")
	if err == nil || !strings.Contains(err.Error(), "would both be s_db") {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestIsolateRenamesConfigs(t *testing.T) {
	t.Chdir(t.TempDir())
	check(t, os.WriteFile("compose.yaml", []byte(`
services: {web: {image: a, configs: [fixed, shared], secrets: [key]}}
configs: {fixed: {name: nginx, content: a}, shared: {external: true}}
secrets: {key: {name: shop_key, file: compose.yaml}}`), 0o600))
	stack, err := compose.Load(t.Context(), compose.Options{Name: "s"})
	check(t, err)
	check(t, projectfiles.Isolate(stack, &skepv1.StackCopy{Stack: "s", Source: "shop"}))
	c := stack.Services[0].Spec.TaskTemplate.ContainerSpec
	got := []string{stack.Configs[0].Spec.Name, c.Configs[0].ConfigName, c.Configs[1].ConfigName, stack.Secrets[0].Spec.Name, c.Secrets[0].SecretName}
	expect(t, strings.Join(got, " "), "s_nginx s_nginx shared s_shop_key s_shop_key") //nolint:dupword // object and reference
}
