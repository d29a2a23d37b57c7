package problemcode

import (
	"regexp"

	"github.com/skep-dev/skep/api/skepv1"
)

var digits = regexp.MustCompile(`\d+`)

// Key identifies the problem of one object for as long as it lasts, although its text and its counts change. name is
// one of the problem's names, or "" if it has none. Keys are stored and sent in notifications, so they never change.
func Key(p *skepv1.Problem, name string) string {
	if name != "" {
		return family(p.GetCode()) + "/" + name
	}
	return p.GetCode() + "/" + digits.ReplaceAllString(p.GetHeadline(), "")
}

// family returns one code for those between which a failing object alternates.
func family(code string) string {
	switch code {
	case CrashLoop, GaveUp, JobFailed:
		return TasksMissing
	case StandbyMissing:
		return StandbyStale
	default:
		return code
	}
}
