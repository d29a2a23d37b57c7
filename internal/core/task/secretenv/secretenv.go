// Package secretenv reads the service label that delivers secrets as environment variables, checks it against a spec,
// and computes the variables. Its functions are pure. Deployments move values into secrets, and nodes set the variables.
package secretenv

import (
	"regexp"
	"strings"
	"unicode"

	"github.com/skep-dev/skep/internal/core/model"
)

// Label is the service label that lists the variables whose values are secrets.
const Label = "skep.secret.env"

// Entry is one variable of Label.
type Entry struct {
	Name string
	// Target is the file name of one of the service's secrets. It is "" for a bare name, whose value a deployment has
	// yet to move into a secret.
	Target string
}

// namePattern allows dots and dashes, which the variables of some Java programs have.
var namePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]*$`)

// Parse reads the value of Label: a comma-separated list of NAME or NAME=TARGET. An error does not name the label.
func Parse(value string) ([]Entry, error) {
	var entries []Entry
	seen := map[string]bool{}
	for item := range strings.SplitSeq(value, ",") {
		name, target, hasTarget := strings.Cut(item, "=")
		e := Entry{Name: strings.TrimSpace(name), Target: strings.TrimSpace(target)}
		switch {
		case e.Name == "":
			return nil, model.Invalidf("an entry has no variable name: write NAME or NAME=TARGET, separated by commas")
		case !namePattern.MatchString(e.Name):
			return nil, model.Invalidf("%.40q is not a variable name: use letters, digits, _, . and -, and begin with a letter or _", e.Name)
		case hasTarget && (e.Target == "" || strings.ContainsFunc(e.Target, unicode.IsControl)):
			return nil, model.Invalidf("variable %s needs the file name of one of the service's secrets after =", e.Name)
		case seen[e.Name]:
			return nil, model.Invalidf("variable %s is listed twice: remove one entry", e.Name)
		}
		seen[e.Name] = true
		entries = append(entries, e)
	}
	return entries, nil
}

// Format returns the value of Label for entries.
func Format(entries []Entry) string {
	items := make([]string, len(entries))
	for i, e := range entries {
		items[i] = e.Name
		if e.Target != "" {
			items[i] += "=" + e.Target
		}
	}
	return strings.Join(items, ",")
}
