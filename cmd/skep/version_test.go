package main

import (
	"runtime/debug"
	"testing"

	"github.com/coreos/go-semver/semver"
)

// TestVersion: tools such as Portainer, Rancher and nerdctl parse the daemon's version and
// refuse what is no semantic version.
func TestVersion(t *testing.T) {
	const commit = "47ddac7b21a4f1b7e4a4e3f1d2c5b6a798081726"
	settings := func(modified string) []debug.BuildSetting {
		return []debug.BuildSetting{
			{Key: "vcs.revision", Value: commit}, {Key: "vcs.time", Value: "2026-12-23T12:00:00Z"}, {Key: "vcs.modified", Value: modified},
		}
	}
	for name, c := range map[string]struct {
		info   debug.BuildInfo
		linked string
		want   build
	}{
		"make build in a worktree": {debug.BuildInfo{}, "47ddac7", build{version: version + "+47ddac7", commit: "47ddac7"}},
		"go build": {
			debug.BuildInfo{Main: debug.Module{Version: "v0.2.1-0.20261223120000-47ddac7b21a4"}, Settings: settings("false")},
			"",
			build{version: version + "+47ddac7", commit: "47ddac7", time: "2026-12-23T12:00:00Z"},
		},
		"a changed tree": {
			debug.BuildInfo{Settings: settings("true")},
			"",
			build{version: version + "+47ddac7-dirty", commit: "47ddac7-dirty", time: "2026-12-23T12:00:00Z"},
		},
		"go install …@main": {
			debug.BuildInfo{Main: debug.Module{Version: "v0.0.0-20261223120000-47ddac7b21a4"}},
			"",
			build{version: version + "+47ddac7", commit: "47ddac7"},
		},
		"go install …@v0.3.0": {
			debug.BuildInfo{Main: debug.Module{Version: "v0.3.0"}},
			"",
			build{version: version, commit: "unknown"},
		},
		"a source archive": {debug.BuildInfo{}, "", build{version: version, commit: "unknown"}},
	} {
		got := describeBuild(&c.info, c.linked)
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
		v, err := semver.NewVersion(got.version)
		if err != nil {
			t.Errorf("%s: %s: %v", name, got.version, err)
		} else if v.PreRelease != semver.New(version).PreRelease || v.LessThan(*semver.New(version)) {
			t.Errorf("%s: %s comes before %s", name, got.version, version)
		}
	}
}
