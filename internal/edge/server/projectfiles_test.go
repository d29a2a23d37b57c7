package server_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// TestCopiesFollowTheHistory checks that the copy of a file is written once, and stays as long as a revision needs it.
func TestCopiesFollowTheHistory(t *testing.T) {
	s := newTeams(t)
	s.update(func(tx *store.Tx) (err error) {
		for n := range tx.Snapshot().Nodes() {
			n = model.Clone(n)
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)}}
			err = tx.Update(n)
		}
		return err
	})
	release := func(n int) {
		dir, ctx := t.TempDir(), s.as("anna")
		for name, text := range map[string]string{
			"same.conf": "x", fmt.Sprint(n, ".conf"): "x", fmt.Sprint(n, ".key"): "y",
			"compose.yaml": fmt.Sprintf("x-skep: {files: copy}\n"+
				"services: {web: {image: a, volumes: [./same.conf:/s, ./%d.conf:/c, ./%[1]d.key:/k]}}", n),
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		stack := must[*compose.Stack](t)(compose.Load(ctx, compose.Options{Files: []string{dir + "/compose.yaml"}, Name: "shop"}))
		d := deploy.New(s.docker, s.skep, stack, deploy.Options{Resolve: deploy.ResolveNever})
		if err := d.Prepare(ctx); err != nil {
			t.Fatal(err)
		}
		must[*skepv1.StackPlan](t)(d.Plan(ctx))
		if err := d.Run(ctx, ""); err != nil {
			t.Fatal(err)
		}
	}
	version := func(table model.Table, name string) uint64 {
		view := s.d.state.View()
		if o := view.Get(table, view.IDByName(table, name)); o != nil {
			return o.GetMeta().GetVersion().GetIndex()
		}
		return 0
	}
	release(0)
	first := version(model.Configs, "shop_same.conf")
	for n := range history.Kept + 2 {
		release(n + 1)
	}
	if now := version(model.Configs, "shop_same.conf"); now == 0 || now != first {
		t.Errorf("the unchanged file went from version %d to %d", first, now)
	}
	// No update succeeds here, so the first spec remains the target of a rollback.
	for name, want := range map[string]bool{"shop_0": true, "shop_1": false, "shop_3": true} {
		config, secret := version(model.Configs, name+".conf") > 0, version(model.Secrets, name+".key") > 0
		if config != want || secret != want {
			t.Errorf("%s: the config exists: %t, the secret: %t, want %t", name, config, secret, want)
		}
	}
}
