package feature

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// UnknownFields returns the name of a message in m that has unknown fields, or "" if there is none. Such fields were
// written by a newer version.
func UnknownFields(m proto.Message) protoreflect.FullName {
	return unknownIn(m.ProtoReflect())
}

func unknownIn(m protoreflect.Message) protoreflect.FullName {
	if len(m.GetUnknown()) > 0 {
		return m.Descriptor().FullName()
	}
	var found protoreflect.FullName
	eachMessage(m, func(below protoreflect.Message) bool {
		found = unknownIn(below)
		return found == ""
	})
	return found
}

// eachMessage calls see for each message directly nested in m, until see returns false.
func eachMessage(m protoreflect.Message, see func(protoreflect.Message) bool) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
			if f.MapValue().Message() == nil {
				return true
			}
			going := true
			v.Map().Range(func(_ protoreflect.MapKey, v protoreflect.Value) bool {
				going = see(v.Message())
				return going
			})
			return going
		case f.Message() == nil:
			return true
		case f.IsList():
			for i := range v.List().Len() {
				if !see(v.List().Get(i).Message()) {
					return false
				}
			}
			return true
		default:
			return see(v.Message())
		}
	})
}
