package upgrade

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/core/feature"
)

// isAfterPrevious reports whether a version is later than feature.PreviousVersion and its patches.
func isAfterPrevious(version string) bool {
	v, previous := parse(version), parse(feature.PreviousVersion)
	return v.Major > previous.Major || v.Major == previous.Major && v.Minor > previous.Minor
}

// CheckPath fails if a swarm is too old to be upgraded one server at a time. An upgrade that has reached a manager may
// always be completed.
func CheckPath(target string, nodes []Node) error {
	if !isAfterPrevious(target) {
		return nil
	}
	var members int
	var tooOld []string
	for _, n := range nodes {
		if n.Engine {
			continue
		}
		members++
		if n.Manager && isAfterPrevious(n.Version) {
			return nil
		}
		if n.Manager && compare(number(n.Version), feature.PreviousVersion) < 0 {
			tooOld = append(tooOld, fmt.Sprintf("%s (%s)", n.Name, n.Version))
		}
	}
	if members == 1 || len(tooOld) == 0 {
		return nil
	}
	return fmt.Errorf("only a swarm of Skep %[1]s can be upgraded to %[2]s one server at a time, and these managers are older: %[3]s. "+
		"Nothing was changed\n"+
		"first run this command with the release %[1]s, or install %[2]s on all nodes at the same time; containers keep running",
		feature.PreviousVersion, target, strings.Join(tooOld, ", "))
}

// DowngradeLimit says until when the nodes of a plan can return to their version.
func DowngradeLimit(steps []Step, target string) string {
	if !RestartsManager(steps) {
		return "No manager is upgraded, so you can downgrade these nodes again."
	}
	const wayBack = "After that, the only way back is to restore the pre-upgrade backup."
	if !isAfterPrevious(target) {
		return "The swarm may change its state for this version once all managers run it. " + wayBack
	}
	text := "The swarm migrates its state as soon as the upgraded managers form a quorum and no older manager is reachable, " +
		"even if you leave one out. " + wayBack
	var staying, outdated []string
	for _, s := range steps {
		switch {
		case s.Action != Omit:
		case s.Manager:
			staying = append(staying, s.Name)
		case !s.Engine && compare(number(s.Version), feature.PreviousVersion) < 0:
			outdated = append(outdated, s.Name)
		}
	}
	if len(outdated) > 0 {
		text += " Workers older than " + feature.PreviousVersion + " then get no new tasks and make no backups: upgrade " +
			strings.Join(outdated, ", ") + " too."
	}
	if len(staying) > 0 {
		text += " Until it has migrated, the swarm refuses deployments: upgrade " + strings.Join(staying, ", ") + " too."
	}
	return text
}
