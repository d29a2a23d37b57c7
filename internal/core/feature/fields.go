package feature

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// FieldLevel returns the newest level among the fields set in a message, and the name of that field. It descends into
// nested messages, but not into resource payloads. A nil message has no fields.
func FieldLevel(m proto.Message, levels []LevelSpec) (Level, protoreflect.FullName) {
	belongs := make(map[protoreflect.FullName]Level)
	for _, news := range levels {
		for _, f := range news.Fields {
			belongs[f] = news.Level
		}
	}
	newest, name := LevelBase, protoreflect.FullName("")
	if len(belongs) == 0 || m == nil {
		return newest, name
	}
	eachField(m.ProtoReflect(), func(f protoreflect.FieldDescriptor) {
		if l := belongs[f.FullName()]; l > newest {
			newest, name = l, f.FullName()
		}
	})
	return newest, name
}

// SettingLevel is FieldLevel for one of Skep's own records or requests.
func SettingLevel(m proto.Message) (Level, protoreflect.FullName) {
	levels := Levels()
	for i := range levels {
		levels[i].Fields = levels[i].Settings
	}
	return FieldLevel(m, levels)
}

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

// eachField calls see for each field that is set in a message or its nested messages.
func eachField(m protoreflect.Message, see func(protoreflect.FieldDescriptor)) {
	m.Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		see(f)
		return true
	})
	eachMessage(m, func(below protoreflect.Message) bool {
		eachField(below, see)
		return true
	})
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
