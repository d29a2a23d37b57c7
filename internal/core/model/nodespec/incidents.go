package nodespec

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
)

// The engine labels with which a node reports its incidents. Their values are those of Incident.Label.
const (
	// CrashLabel reports the last start that followed no clean stop. The subject is CrashOfDaemon or CrashOfHost.
	CrashLabel = "skep.crash"
	// RepairLabel is the prefix of the labels that report damaged files that were set aside. A name for the kind of file
	// follows the prefix, and the subject describes the file, as in "the raft log".
	RepairLabel = "skep.repair."
)

// The subjects of CrashLabel.
const (
	CrashOfDaemon = "daemon"
	CrashOfHost   = "host"
)

// IncidentAge is how long a node reports an incident.
const IncidentAge = 7 * 24 * time.Hour

// Incident is a crash or a repair on a node. Incidents that were read from labels can be compared with ==.
type Incident struct {
	// Time is by the node's clock.
	Time    time.Time
	Subject string
}

// Label returns the value of the label that reports an incident.
func (i Incident) Label() string { return i.Time.UTC().Format(time.RFC3339Nano) + " " + i.Subject }

// ParseIncident is the reverse of Incident.Label.
func ParseIncident(label string) (_ Incident, ok bool) {
	stamp, subject, _ := strings.Cut(label, " ")
	at, err := time.Parse(time.RFC3339Nano, stamp)
	return Incident{Time: at.UTC(), Subject: subject}, err == nil && subject != ""
}

// Crash returns the last crash that a node reports.
func Crash(d *api.NodeDescription) (_ Incident, ok bool) {
	label, ok := d.GetEngine().GetLabels()[CrashLabel]
	if !ok {
		return Incident{}, false
	}
	return ParseIncident(label)
}

// Repairs returns the repairs that a node reports, in the order of their labels.
func Repairs(d *api.NodeDescription) []Incident {
	var found map[string]Incident
	for key, value := range d.GetEngine().GetLabels() {
		if !strings.HasPrefix(key, RepairLabel) {
			continue
		}
		if i, ok := ParseIncident(value); ok {
			if found == nil {
				found = map[string]Incident{}
			}
			found[key] = i
		}
	}
	var list []Incident
	for _, key := range slices.Sorted(maps.Keys(found)) {
		list = append(list, found[key])
	}
	return list
}
