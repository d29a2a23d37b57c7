package takeover

import (
	"slices"
	"strings"
	"time"
)

// A copyKind says what a copy of a volume is good for.
type copyKind string

// The kinds of copies. Version 1.0.0 recorded none, and set the label before it copied the data.
const (
	// complete is a whole copy, during which no container of the source ran on the volume.
	complete copyKind = "complete"
	// trial is a copy that was made with Options.Live.
	trial copyKind = "trial"
	// shared is a volume that has the same mount as the source's, and so the same data.
	shared copyKind = "shared"
)

// A stamp is the value of a label: a time by the source's clock, and host names. On a service, it says when that was
// stopped and which hosts have its volumes, once for each task. On a volume, it says when the copy began and from
// where.
type stamp struct {
	at    time.Time
	hosts []string
	kind  copyKind
}

// String begins with the kind. Version 1.0.0 then finds no time, and so does not accept a trial.
func (s stamp) String() string {
	return strings.TrimSpace(strings.Join(append([]string{string(s.kind), s.at.UTC().Format(time.RFC3339Nano)}, s.hosts...), " "))
}

// parseStamp returns the zero stamp for any other text.
func parseStamp(text string) (s stamp) {
	words := strings.Fields(text)
	if len(words) > 0 && slices.Contains([]copyKind{complete, trial, shared}, copyKind(words[0])) {
		s.kind, words = copyKind(words[0]), words[1:]
	}
	if len(words) == 0 {
		return stamp{}
	}
	s.at, s.hosts = parseTime(words[0]), words[1:]
	if s.at.IsZero() {
		return stamp{}
	}
	return s
}

// parseTime returns the zero time for an invalid text.
func parseTime(text string) time.Time {
	at, _ := time.Parse(time.RFC3339Nano, text)
	return at
}

// completeSince reports whether a volume has the data that a host had at a time, or newer data.
func (s stamp) completeSince(host string, since time.Time) bool {
	return slices.Contains(s.hosts, host) && (s.kind == shared || s.kind == complete && !s.at.Before(since))
}

// IsTrial reports whether the labels of a volume mark it as a copy that was made with Options.Live.
func IsTrial(labels map[string]string) bool { return parseStamp(labels[RestLabel]).kind == trial }
