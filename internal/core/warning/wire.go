package warning

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// ToProto converts warnings to messages of the API.
func ToProto(list []Warning) (messages []*skepv1.Warning) {
	for _, w := range list {
		messages = append(messages, &skepv1.Warning{Code: string(w.Code), Text: w.Text, Target: w.Target, Protected: w.Protected})
	}
	return messages
}

// FromProto is the inverse of ToProto.
func FromProto(messages []*skepv1.Warning) (list []Warning) {
	for _, m := range messages {
		list = append(list, Warning{Code: Code(m.GetCode()), Text: m.GetText(), Target: m.GetTarget(), Protected: m.GetProtected()})
	}
	return list
}

// AddToStep adds the warnings whose texts a step of a plan does not have yet.
func AddToStep(step *skepv1.PlannedStep, list []Warning) {
	for _, m := range ToProto(list) {
		if !slices.Contains(step.GetWarnings(), m.GetText()) {
			step.Warnings, step.WarningDetails = append(step.Warnings, m.GetText()), append(step.WarningDetails, m)
		}
	}
}

// OfStep returns the warnings of a step. Those that are only a text have the code Other.
func OfStep(step *skepv1.PlannedStep) []Warning {
	return Union(FromProto(step.GetWarningDetails()), List(Other, step.GetWarnings()...))
}
