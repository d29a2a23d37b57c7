package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestProjectSettings: names, files, variables and profiles are found as Compose finds them.
func TestProjectSettings(t *testing.T) {
	const web = "services: {web: {image: 'web:${TAG:-none}'}}\n"
	for name, c := range map[string]struct {
		files map[string]string // below a directory app, besides compose.yaml
		dir   string
		o     Options
		want  string // name, former name, images, inactive services; or a part of the error
	}{
		"directory":    {want: "app  [web:none] []"},
		"name in .env": {files: map[string]string{".env": "\ufeffCOMPOSE_PROJECT_NAME=shop\r\n"}, want: "shop app [web:none] []"},
		"environment first": {
			files: map[string]string{".env": "COMPOSE_PROJECT_NAME=a"}, o: Options{Env: []string{"COMPOSE_PROJECT_NAME=b"}},
			want: "b app [web:none] []",
		},
		"variable before key": {
			files: map[string]string{".env": "COMPOSE_PROJECT_NAME=a", "compose.yaml": "name: key\n" + web}, want: "a key [web:none] []",
		},
		"flag before variable": {
			files: map[string]string{".env": "COMPOSE_PROJECT_NAME=a"}, o: Options{Name: "flag"}, want: "flag  [web:none] []",
		},
		"empty variables": {files: map[string]string{".env": "COMPOSE_PROJECT_NAME=\nCOMPOSE_FILE="}, want: "app  [web:none] []"},
		"invalid name": {
			files: map[string]string{".env": "COMPOSE_PROJECT_NAME=My.Shop"}, want: `COMPOSE_PROJECT_NAME="My.Shop" is not a valid name`,
		},
		"subfolder": {
			files: map[string]string{".env": "COMPOSE_PROJECT_NAME=shop\nTAG=1", "sub/x": ""}, dir: "sub", want: "shop app [web:1] []",
		},
		"subfolder with .env": {files: map[string]string{".env": "TAG=1", "sub/.env": "TAG=2"}, dir: "sub", want: "app  [web:2] []"},
		"list of files": {
			files: map[string]string{
				".env": "COMPOSE_PATH_SEPARATOR=,\nCOMPOSE_FILE=ops/a.yaml,b.yaml", "ops/a.yaml": web, "ops/.env": "TAG=3",
				"b.yaml": "services: {x: {image: x}}",
			},
			want: "ops app [web:3 x] []",
		},
		"argument before list": {
			files: map[string]string{".env": "COMPOSE_FILE=absent.yaml"}, o: Options{Files: []string{"compose.yaml"}}, want: "app  [web:none] []",
		},
		"missing in list": {files: map[string]string{".env": "COMPOSE_FILE=absent.yaml"}, want: `"absent.yaml" set by COMPOSE_FILE`},
		"profiles": {
			files: map[string]string{
				".env": "COMPOSE_PROFILES=a, b",
				"compose.yaml": "services: {b: {image: b, profiles: [b]}, c: {image: c, profiles: [c], " +
					"secrets: [key]}}\nsecrets: {key: {file: absent}}",
			},
			want: "app  [b] [app_c]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := filepath.Join(t.TempDir(), "app")
			for _, files := range []map[string]string{{"compose.yaml": web}, c.files} {
				for path, text := range files {
					if err := os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o700); err != nil {
						t.Fatal(err)
					}
					if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}
			t.Chdir(filepath.Join(root, c.dir))
			s, err := Load(t.Context(), c.o)
			if err != nil {
				if !strings.Contains(err.Error(), c.want) {
					t.Error(err)
				}
				return
			}
			var images []string
			for _, one := range s.Services {
				images = append(images, one.Spec.TaskTemplate.ContainerSpec.Image)
			}
			if got := fmt.Sprintf("%s %s %v %v", s.Name, s.FormerName, images, s.Inactive); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
