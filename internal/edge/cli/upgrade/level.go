package upgrade

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/feature"
)

// DowngradeLimit says at which step of a plan the swarm's feature level rises, after which its managers cannot return to
// their version. client is the version of this program, which knows the levels only up to its own.
func DowngradeLimit(steps []Step, level feature.Level, target, client string) string {
	var upgraded, staying []string
	for _, s := range steps {
		switch {
		case s.Manager && s.Action == Install:
			upgraded = append(upgraded, s.Name)
		case s.Manager && (s.Engine || s.Action == Omit && levelOf(s.Version) <= level):
			staying = append(staying, s.Name)
		}
	}
	isKnown := compare(number(target), number(client)) <= 0
	switch {
	case len(upgraded) == 0, isKnown && levelOf(target) <= level:
		return fmt.Sprintf("The feature level stays at %d, so you can downgrade these nodes again.", level)
	case len(staying) > 0:
		return fmt.Sprintf("The feature level stays at %d until %s is upgraded too. Until then you can downgrade these nodes again.",
			level, strings.Join(staying, ", "))
	}
	rises := fmt.Sprintf("may rise above %d", level)
	if isKnown {
		rises = fmt.Sprintf("rises from %d to %d", level, levelOf(target))
	}
	return fmt.Sprintf("The feature level %s when the last manager, %s, is upgraded. After that, managers can be downgraded only by "+
		"restoring the pre-upgrade backup. To keep the option of a downgrade, leave out a manager.", rises, upgraded[len(upgraded)-1])
}

// levelOf returns the highest level that a version is known to support.
func levelOf(version string) feature.Level {
	for _, l := range slices.Backward(feature.Levels()) {
		if compare(l.Since, number(version)) <= 0 {
			return l.Level
		}
	}
	return feature.LevelBase
}
