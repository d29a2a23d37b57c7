package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// labelProblems reports invalid label values that an older version has stored.
func labelProblems(e *evaluation) []*skepv1.Problem {
	var services Groups
	for _, v := range e.services {
		for _, bad := range v.facts.badLabels {
			services.Add(bad.Text, v.GetName(), time.Time{})
		}
	}
	return services.Problems(Type{problemcode.InvalidLabel, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text:    fmt.Sprintf("%s: %s; the label may have no effect until you correct it", subject("service", names), text),
			Command: "docker service inspect " + names[0],
		}
	})
}

// networkLabelProblems is labelProblems for networks.
func networkLabelProblems(e *evaluation) (list []*skepv1.Problem) {
	var checker labels.Checker
	for n := range e.State.Networks() {
		for _, bad := range checker.BadValues(labels.Network, n.GetSpec().GetAnnotations()) {
			list = append(list, Type{problemcode.InvalidLabel, Impaired, OfSwarm}.Plain("network "+model.NameOf(n),
				bad.Text+"; the label may have no effect until you recreate the network")...)
		}
	}
	slices.SortFunc(list, func(a, b *skepv1.Problem) int { return cmp.Compare(a.GetText(), b.GetText()) })
	return list
}

// portProblems reports services that an older version has stored with one of the swarm's own ports.
func portProblems(e *evaluation) []*skepv1.Problem {
	var services Groups
	var published []ports.Port
	for _, v := range e.services {
		published = append(published, v.facts.published...)
	}
	if len(published) == 0 {
		return nil
	}
	reserved := ports.ReservedFor(e.State, published)
	for _, v := range e.services {
		for _, c := range reserved.Conflicts(v.record) {
			services.Add(c.String(), v.GetName(), time.Time{})
		}
	}
	return services.Problems(Type{problemcode.ReservedPort, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text:    fmt.Sprintf("%s: %s; nodes that need the port do not publish it", subject("service", names), text),
			Command: "docker service inspect " + names[0],
		}
	})
}

// bindingProblems reports ports that are bound to an address which no node has.
func bindingProblems(e *evaluation) []*skepv1.Problem {
	var services Groups
	for _, v := range e.withLabel(netspec.PublishAddressLabel) {
		for _, text := range ports.Absent(e.State, v.record.GetSpec()) {
			services.Add(text, v.GetName(), time.Time{})
		}
	}
	return services.Problems(Type{problemcode.PortAddressAbsent, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "docker service inspect " + names[0]}
	})
}
