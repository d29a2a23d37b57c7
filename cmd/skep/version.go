package main

import (
	"regexp"
	"runtime/debug"
)

// version is Skep's version. It is defined only here.
const version = "1.3.0-dev"

// build identifies the source that a binary was built from.
type build struct {
	// version is that of Skep, with the commit as build metadata of a semantic version:
	// 0.3.0+47ddac7. Tools that compare versions ignore what is behind the plus.
	version string
	// commit is "unknown" and time is empty if the build did not record them.
	commit, time string
}

// pseudoVersion matches the time and commit in the version that `go install …@main` records.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})$`)

// linkedCommit is the commit that `make build` was run at, and linkedTime its time. The toolchain
// records both for `go build` and `go install`, but not in a git worktree, and it also records data
// that depends on the clone, while packages must be reproducible.
var linkedCommit, linkedTime string //nolint:gochecknoglobals // the linker sets them

// thisBuild describes the running program.
func thisBuild() build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	b := describeBuild(info, linkedCommit)
	if linkedTime != "" {
		b.time = linkedTime
	}
	return b
}

func describeBuild(info *debug.BuildInfo, linked string) build {
	b := build{version: version, commit: "unknown"}
	if found := pseudoVersion.FindStringSubmatch(info.Main.Version); found != nil {
		b.commit = found[1]
	}
	changed := ""
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.commit = s.Value
		case "vcs.time":
			b.time = s.Value
		case "vcs.modified":
			if s.Value == "true" {
				changed = "-dirty"
			}
		}
	}
	switch {
	case linked != "":
		b.commit = linked
	case b.commit == "unknown":
		return b
	default:
		b.commit = b.commit[:min(len(b.commit), 7)] + changed
	}
	b.version += "+" + b.commit
	return b
}
