package compose

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestBuildSecrets(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{"empty": {}, "compose.yaml": {Data: []byte(`
services:
  a: {build: {context: ., secrets: [empty, {source: both, target: id}]}, secrets: [both]}
  b: {build: {context: ., secrets: [unset]}}
secrets: {empty: {file: empty}, both: {environment: BOTH}, unset: {environment: UNSET}}`)}}); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{dir + "/compose.yaml"}, Name: "shop", Env: []string{"BOTH=value"}})
	if err != nil {
		t.Fatal(err)
	}
	a, b := s.Services[0].Build, s.Services[1].Build
	if len(a.Secrets) != 2 || string(a.Secrets["id"]) != "value" || !strings.Contains(b.SecretFault, "skep env set shop UNSET=VALUE") {
		t.Errorf("got the builds %+v and %+v", a, b)
	}
	if len(s.Secrets) != 1 || s.Secrets[0].Spec.Name != "shop_both" {
		t.Errorf("the swarm gets %+v", s.Secrets)
	}
}
