package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestWebApp follows the README of examples/webapp on three nodes, and checks what a visitor gets.
func TestWebApp(t *testing.T) {
	harness.SkipUnlessFull(t)
	const site, staging, photo = "https://webapp.localhost/", "https://staging.localhost/", "a photo"
	s := harness.NewSwarm(t, 1, 2).NewWebApp(t)
	serving := func(f func(t *testing.T)) func(*testing.T) {
		return func(t *testing.T) { s.WithoutFailures(t, func() { f(t) }, site, site+"uploads/1") }
	}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"Deploy", func(t *testing.T) {
			s.Follow(t, "Deploying")
			s.WantPage(t, site, `"release":"1"`)
			if _, err := harness.Body(s.Client(t).Post(site+"uploads", "image/png", strings.NewReader(photo))); err != nil {
				t.Fatal(err)
			}
		}},
		{"Release", serving(func(t *testing.T) {
			s.Follow(t, "Releasing")
			s.WantPage(t, site, `"release":"2"`)
		})},
		{"BadRelease", serving(func(t *testing.T) {
			out, err := s.Try(t, `cp app.py good; echo 'import invoices' >>app.py; trap 'mv good app.py' EXIT; skep deploy --wait`)
			if err == nil || strings.Count(out, "ModuleNotFoundError") != 1 {
				t.Errorf("the deployment must fail, and show the cause once: %v", err)
			}
			s.WantPage(t, site, `"release":"2"`)
		})},
		{"EverydayWork", func(t *testing.T) {
			s.Follow(t, "Everyday work")
			s.Sh(t, "grep -x '"+photo+"' uploads-copy/1; skep logs --since 1h --grep 'processed upload 1' webapp | grep upload")
		}},
		{"Staging", func(t *testing.T) {
			s.Follow(t, "Staging")
			s.WantPage(t, staging, `"uploads":0`)
			s.Follow(t, "Removing staging")
		}},
		{"Rotation", serving(func(t *testing.T) { s.Follow(t, "Rotating the password") })},
		{"PruneAndRollback", serving(func(t *testing.T) {
			s.Sh(t, "skep disk prune; skep rollback webapp_web 1")
			s.WantPage(t, site, `"release":"1"`)
		})},
		{"MajorUpgrade", func(t *testing.T) {
			s.AddPostgres17(t)
			s.WithPageOrSite(t, func() {
				s.Sh(t, s.Commands(t, "docs/use/database.md", "Upgrading to a major version"))
			}, map[string]string{site: `"uploads":1`, site + "uploads/1": photo})
			s.WantProblem(t, "m1", time.Minute)
			s.Follow(t, "Deleting the old database")
			s.Sh(t, "skep exec webapp_db psql -U postgres -Atc 'SHOW server_version' | grep ^17")
		}},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			step.run(t)
			s.WantPage(t, site, `"uploads":1`, `"processed":1`)
			s.WantPage(t, site+"uploads/1", photo)
			s.WantProblem(t, "m1", time.Minute)
		}) {
			out, _ := s.Try(t, "skep status; skep volume ls; skep ps -a; skep logs webapp | tail -n 60")
			t.Fatal(out)
		}
	}
}
