package upgrades

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	_ "google.golang.org/protobuf/types/known/emptypb" // the payload of markers

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// bulkyKinds are the kinds of records whose content the lists omit.
var bulkyKinds = []string{
	model.RevisionKind, model.StackKind, model.EndedDeploymentsKind, model.DeploymentHistoryKind, model.UserAuthorityKind, model.HTTPSKeysKind,
}

// omittedFields are random or long, or say where a fixture was written.
var omittedFields = []protoreflect.Name{
	"id", "old_id", "new_id", "token", "recovery_key", "certificates", "ca_certificates", "ca_cert_hash",
	"location", "made_by", "requester", "status", "open", "queue", "last", "last_test", "good_test",
}

// describeRecord returns the lines for one of Skep's own records.
func describeRecord(r *api.Resource) []string {
	name := "record " + model.NameOf(r)
	if r.GetPayload() == nil {
		return []string{name}
	}
	payload, err := r.GetPayload().UnmarshalNew()
	if err != nil {
		return []string{name + " has the unknown type " + r.GetPayload().GetTypeUrl()}
	}
	chunk, ok := payload.(*skepv1.EventChunk)
	if ok {
		var lines []string
		for _, event := range chunk.GetEvents() {
			lines = append(lines, fmt.Sprintf("event %03d %s", event.GetId(), event.GetType()))
		}
		return lines
	}
	if slices.Contains(bulkyKinds, r.GetKind()) {
		return []string{name}
	}
	return []string{name + " " + format(payload)}
}

// format prints the fields of a message in the order of their declaration. Unlike package prototext, it is stable.
func format(message proto.Message) string {
	m := message.ProtoReflect()
	fields := m.Descriptor().Fields()
	var words []string
	for i := range fields.Len() {
		field := fields.Get(i)
		if m.Has(field) && !isOmitted(field) {
			words = append(words, string(field.Name())+"="+formatField(field, m.Get(field)))
		}
	}
	if len(m.GetUnknown()) > 0 {
		words = append(words, fmt.Sprintf("unknown=%x", m.GetUnknown()))
	}
	return "{" + strings.Join(words, " ") + "}"
}

func isOmitted(field protoreflect.FieldDescriptor) bool {
	if field.Message() != nil && field.Message().FullName() == "google.protobuf.Timestamp" {
		return true
	}
	return field.Kind() == protoreflect.BytesKind || slices.Contains(omittedFields, field.Name())
}

func formatField(field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	var items []string
	switch {
	case field.IsList():
		for i := range value.List().Len() {
			items = append(items, formatValue(field, value.List().Get(i)))
		}
	case field.IsMap():
		for key, item := range value.Map().Range {
			items = append(items, key.String()+"="+formatValue(field.MapValue(), item))
		}
		slices.Sort(items)
	default:
		return formatValue(field, value)
	}
	return "[" + strings.Join(items, " ") + "]"
}

func formatValue(field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return format(value.Message().Interface())
	case protoreflect.EnumKind:
		return string(field.Enum().Values().ByNumber(value.Enum()).Name())
	case protoreflect.StringKind:
		if value.String() == "" || strings.ContainsAny(value.String(), " \n") {
			return fmt.Sprintf("%q", value.String())
		}
	default:
	}
	return value.String()
}
