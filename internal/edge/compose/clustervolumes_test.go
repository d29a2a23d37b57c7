package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClusterVolumes(t *testing.T) {
	const file = `
services:
  db:
    image: db
    volumes: [{type: cluster, source: data, target: /a}, {type: cluster, source: "group:disks", target: /b}]
secrets:
  key: {environment: KEY}
volumes:
  data:
    driver: disk
    x-cluster-spec:
      capacity_range: {required_bytes: 2G}
      secrets: [{key: password, secret: key}]
      accessibility_requirements: {requisite: [{segments: {zone: a}}]}
`
	read := func(old, text string) (*Stack, error) {
		path := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(path, []byte(strings.Replace(file, old, text, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		return Load(t.Context(), Options{Files: []string{path}, Name: "shop", Env: []string{"KEY=x"}})
	}
	s, err := read("", "")
	if err != nil {
		t.Fatal(err)
	}
	v, mounts := s.Volumes[0], s.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts
	if spec := v.ClusterVolumeSpec; v.Name != "shop_data" || spec.CapacityRange.RequiredBytes != 2<<30 || spec.AccessMode.MountVolume == nil ||
		spec.Secrets[0].Secret != "shop_key" || spec.AccessibilityRequirements.Requisite[0].Segments["zone"] != "a" {
		t.Errorf("volume %+v with %+v", v, spec)
	}
	if mounts[0].Source != "shop_data" || mounts[1].Source != "group:disks" {
		t.Errorf("mounts %+v", mounts)
	}
	for _, c := range [][3]string{
		{"type: cluster", "type: volume", "mount it with `type: cluster`"},
		{"capacity_range", "capacity", `volumes.data.x-cluster-spec: unknown field "capacity"`},
		{"2G", "much", "invalid size"},
		{"driver: disk", "", "needs the key driver"},
		{"source: data", "source: other", `"other" is not declared`},
	} {
		if _, err := read(c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("with %q: %v, want %q", c[1], err, c[2])
		}
	}
}
