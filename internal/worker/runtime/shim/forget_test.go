package shim

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestForget(t *testing.T) {
	const config, status = "state/a/config.json", "state/a/status"
	v1 := []string{"cgroup/pids/skep/a/", "cgroup/memory/skep/a/", "cgroup/rdma/"}
	v2 := []string{"cgroup/cgroup.controllers", "cgroup/skep/a/"}
	for name, test := range map[string]struct {
		paths []string
		texts map[string]string
		want  bool
	}{
		"cgroup v1":           {paths: v1, want: true},
		"cgroup v2":           {paths: v2, want: true},
		"v1, not empty":       {paths: append(v1, "cgroup/pids/skep/a/child/")},
		"v2, not empty":       {paths: append(v2, "cgroup/skep/a/child/")},
		"no cgroup":           {paths: []string{"cgroup/pids/"}},
		"never started":       {paths: append(v2, "state/a/exec.fifo")},
		"runc":                {paths: append(v2, "state/a/state.json")},
		"hooks after the end": {paths: v2, texts: map[string]string{config: `{"hooks":{"poststop":[{"path":"/x"}]}}`}},
		"systemd's cgroup":    {paths: v2, texts: map[string]string{status: `{"cgroup-path":"/skep/a","scope":"a.scope"}`}},
		"another's cgroup":    {paths: append(v2, "cgroup/skep/b/"), texts: map[string]string{status: `{"cgroup-path":"/skep/b"}`}},
		"damaged status":      {paths: v2, texts: map[string]string{status: `{"cgroup-`}},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			for _, path := range append([]string{config, status}, test.paths...) {
				text, ok := test.texts[path]
				if !ok {
					text = `{"cgroup-path":"/skep/a","scope":""}`
				}
				err := os.MkdirAll(filepath.Join(root, filepath.Dir(path)), 0o700)
				if err == nil && !strings.HasSuffix(path, "/") {
					err = os.WriteFile(filepath.Join(root, path), []byte(text), 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			got := forget(filepath.Join(root, "state/a"), filepath.Join(root, "cgroup"))
			if _, err := os.Stat(filepath.Join(root, status)); got != test.want || os.IsNotExist(err) != test.want {
				t.Fatalf("forget says %v, want %v; the state: %v", got, test.want, err)
			}
			for _, path := range test.paths {
				if _, err := os.Stat(filepath.Join(root, path)); got && strings.HasSuffix(path, "/a/") && err == nil {
					t.Errorf("%s is left", path)
				}
			}
		})
	}
}
