package sched

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// TestNodeChangesAreNoticed sets every field that a node can have, one after the other. Whenever
// filters can see the change, the tasks that wait must be tried again: a node may fit by now.
func TestNodeChangesAreNoticed(t *testing.T) {
	seen := 0
	everyField((&api.Node{}).ProtoReflect().Descriptor(), "", func(path string, set func(protoreflect.Message)) {
		c := newCluster()
		c.put(&api.Node{Id: "n"})
		c.put(testTask("web", 1))
		c.schedule()
		before := c.state.nodes["n"].Node
		changed := &api.Node{}
		set(changed.ProtoReflect())
		changed.Id = "n"
		c.state.Apply(model.Event{Kind: model.Update, Table: model.Nodes, Old: c.nodes["n"], New: changed})
		if proto.Equal(before, c.state.nodes["n"].Node) {
			return // no filter can depend on it
		}
		seen++
		if !c.state.freshAll || !c.state.Pending() {
			t.Errorf("filters see %s of a node, but tasks that wait are not tried again when it changes", path)
		}
	})
	if seen < 10 {
		t.Errorf("filters see %d fields of a node", seen)
	}
}

// everyField calls f for each field of a message, those within others included, with what sets it.
func everyField(d protoreflect.MessageDescriptor, path string, f func(path string, set func(protoreflect.Message))) {
	for i := range d.Fields().Len() {
		field := d.Fields().Get(i)
		name := path + "." + string(field.Name())
		switch {
		case field.IsMap():
			f(name, func(m protoreflect.Message) {
				entries := m.Mutable(field).Map()
				value := entries.NewValue()
				if field.MapValue().Message() == nil {
					value = some(field.MapValue())
				}
				entries.Set(some(field.MapKey()).MapKey(), value)
			})
		case field.IsList():
			f(name, func(m protoreflect.Message) {
				list := m.Mutable(field).List()
				if field.Message() != nil {
					list.AppendMutable()
					return
				}
				list.Append(some(field))
			})
		case field.Message() != nil:
			f(name, func(m protoreflect.Message) { m.Mutable(field) })
			if field.Message().FullName().Parent() == d.FullName().Parent() {
				everyField(field.Message(), name, func(path string, set func(protoreflect.Message)) {
					f(path, func(m protoreflect.Message) { set(m.Mutable(field).Message()) })
				})
			}
		default:
			f(name, func(m protoreflect.Message) { m.Set(field, some(field)) })
		}
	}
}

// some returns a value that a field does not have by itself.
func some(field protoreflect.FieldDescriptor) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.StringKind:
		return protoreflect.ValueOfString("x")
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte("x"))
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOfInt64(1)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(1)
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(1)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(1)
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(1)
	default:
		return protoreflect.ValueOfInt32(1)
	}
}
