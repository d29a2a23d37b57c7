// Package warning defines the warnings of plans and deployments. Programs decide by their codes, so a code is never
// renamed; the texts are for users, and may change. The package has no state.
package warning

import (
	"slices"
	"strings"
)

// Code identifies the kind of a warning.
type Code string

// The codes of changes that always need consent.
const (
	VolumeBecomesCopy Code = "volume-becomes-copy"
	// VariableDefault is for a running service that would lose a value, because its variable is unset.
	VariableDefault Code = "variable-default"
	// SeveralWriters is for a volume with one writer, to which several replicas would write.
	SeveralWriters Code = "several-writers"
	// InputsDiffer is for a deployment of an imported stack that lacks one of its files, env files or profiles.
	InputsDiffer Code = "inputs-differ"
	// DataDiscarded is for the files in an anonymous volume of a service whose backups have an empty volume in their place.
	DataDiscarded Code = "data-discarded"
	// VariableReplaced is for a service that still runs with the value of its env file, such as the password of its
	// database, and gets a stored one.
	VariableReplaced Code = "variable-replaced"
)

// The codes of other risks to data and files. Warning.Protected says which need consent.
const (
	MountRemoved    Code = "mount-removed"
	MountReplaced   Code = "mount-replaced"
	FilesSkipped    Code = "files-skipped"
	FilesMissing    Code = "files-missing"
	SecondWriter    Code = "second-writer"
	DockerWriter    Code = "docker-writer"
	AnonymousVolume Code = "anonymous-volume"
	ProtectionEnds  Code = "protection-ends"
)

// The codes of warnings about stored and secret variables.
const (
	VariableConflict   Code = "variable-conflict"
	VariableExposed    Code = "variable-exposed"
	VariableUnverified Code = "variable-unverified"
)

// The codes of the remaining warnings, by their subject.
const (
	Auth      Code = "auth"
	Backup    Code = "backup"
	HostPath  Code = "host-path"
	Image     Code = "image"
	Label     Code = "label"
	Network   Code = "network"
	Placement Code = "placement"
	Policy    Code = "policy"
	Rollout   Code = "rollout"
	Volume    Code = "volume"
	// Other is also the code of a warning that arrives without one, as from Docker's API.
	Other Code = "other"
)

// The codes of notes, which describe what is probably intended.
const (
	Note             Code = "note"
	ServiceLeft      Code = "service-left"
	VariableWithheld Code = "variable-withheld"
	Overlap          Code = "overlap"
)

// Warning is a finding that does not make a deployment invalid.
type Warning struct {
	Code Code   `json:"code"`
	Text string `json:"text"`
	// Target is the path in the container, for MountRemoved and MountReplaced.
	Target string `json:"target,omitempty"`
	// Protected is set if the change needs consent, although others with its code may not.
	Protected bool `json:"protected,omitempty"`
}

// List returns a warning for each text.
func List(code Code, texts ...string) (list []Warning) {
	for _, text := range texts {
		list = append(list, Warning{Code: code, Text: text})
	}
	return list
}

// Texts returns the texts of warnings.
func Texts(list []Warning) (texts []string) {
	for _, w := range list {
		texts = append(texts, w.Text)
	}
	return texts
}

// Lines returns warnings with their prefixes, one below the other.
func Lines(list []Warning) string {
	var lines []string
	for _, w := range list {
		lines = append(lines, w.String())
	}
	return strings.Join(lines, "\n")
}

// Union joins lists, and keeps the first warning with each text.
func Union(lists ...[]Warning) (union []Warning) {
	seen := map[string]bool{}
	for _, w := range slices.Concat(lists...) {
		if !seen[w.Text] {
			seen[w.Text], union = true, append(union, w)
		}
	}
	return union
}

// Filter returns a new list of the warnings that match.
func Filter(list []Warning, matches func(Warning) bool) []Warning {
	return slices.DeleteFunc(slices.Clone(list), func(w Warning) bool { return !matches(w) })
}

// NeedsConsent reports whether a deployment changes nothing unless a user accepts the warning. This is the only rule for
// that: on a terminal, in a script, in git and in the web UI.
func (w Warning) NeedsConsent() bool {
	always := []Code{VolumeBecomesCopy, VariableDefault, SeveralWriters, InputsDiffer, DataDiscarded, VariableReplaced}
	return w.Protected || slices.Contains(always, w.Code)
}

// IsNote reports whether the code is that of a note.
func (w Warning) IsNote() bool {
	return slices.Contains([]Code{Note, ServiceLeft, VariableWithheld, Overlap}, w.Code)
}

// Message returns the text without the prefix that some have for the terminal.
func (w Warning) Message() string {
	return strings.TrimPrefix(strings.TrimPrefix(w.Text, "warning: "), "note: ")
}

// String returns the message with the prefix "warning: " or "note: ".
func (w Warning) String() string {
	if w.IsNote() {
		return "note: " + w.Message()
	}
	return "warning: " + w.Message()
}
