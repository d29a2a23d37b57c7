package admission_test

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// fieldPath leads from a service spec to one of its fields.
type fieldPath []protoreflect.FieldDescriptor

func (p fieldPath) String() string {
	var names []string
	for _, f := range p {
		names = append(names, string(f.Name()))
	}
	return strings.Join(names, ".")
}

// specFields returns the paths to all fields of a service spec, so that a new field is tested without being listed.
func specFields() []fieldPath {
	var all []fieldPath
	var walk func(above fieldPath, m protoreflect.MessageDescriptor)
	walk = func(above fieldPath, m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			path := append(slices.Clone(above), f)
			all = append(all, path)
			if f.Message() != nil && !f.IsMap() {
				walk(path, f.Message())
			}
		}
	}
	walk(nil, new(api.ServiceSpec).ProtoReflect().Descriptor())
	return all
}

// texts returns values that mean something in some field: the names and IDs of own and foreign objects, paths, users,
// capabilities, images, options and templates.
func texts() []string {
	return strings.Fields(`shop_data blog_data shop_eu_data Blog_Data db blog_web blog shop x1 x2 c2 w1 w2 w3 host shop_key blog_key / /d /run
		true false all 0 +0 root 1000 -1 CAP_SYS_ADMIN ALL busybox:1 nginx:latest sha256:abcdef local nfs syslog unix:///run/x.sock
		{{.Service.Name}} {{.Task.Slot}} no-new-privileges read-only none operator * auto unconfined node.role==manager`)
}

// keys returns the keys of labels and options.
func keys() []string {
	list := []string{stackname.Label, "volume", "traefik.enable", "type", "device", "o", "max-size", "syslog-address"}
	for _, l := range labels.All() {
		list = append(list, l.Key)
	}
	return list
}

// editField clears the field at a path, or sets it to a random value. On the way, it enters or adds an element of each
// list.
func editField(t *rapid.T, spec *api.ServiceSpec, path fieldPath) {
	m, last := spec.ProtoReflect(), path[len(path)-1]
	for _, f := range path[:len(path)-1] {
		if !f.IsList() {
			m = m.Mutable(f).Message()
			continue
		}
		list := m.Mutable(f).List()
		if list.Len() == 0 || rapid.IntRange(0, 3).Draw(t, "append") == 3 {
			list.AppendMutable()
		}
		m = list.Get(list.Len() - 1).Message()
	}
	switch {
	case rapid.IntRange(0, 3).Draw(t, "clear") == 3:
		m.Clear(last)
	case last.IsMap():
		m.Mutable(last).Map().Set(protoreflect.ValueOf(rapid.SampledFrom(keys()).Draw(t, "key")).MapKey(), scalar(t, last.MapValue()))
	case last.IsList() && last.Message() != nil:
		m.Mutable(last).List().AppendMutable()
	case last.IsList():
		m.Mutable(last).List().Append(scalar(t, last))
	case last.Message() != nil:
		m.Mutable(last)
	default:
		m.Set(last, scalar(t, last))
	}
}

func scalar(t *rapid.T, f protoreflect.FieldDescriptor) protoreflect.Value {
	text := rapid.SampledFrom(texts()).Draw(t, "text")
	n := rapid.SampledFrom([]int64{0, 1, 2, 9, 80, 2377, 8080, -1000, 1 << 24, 1 << 30}).Draw(t, "number")
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOf(text)
	case protoreflect.BytesKind:
		return protoreflect.ValueOf([]byte(text))
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(rapid.Bool().Draw(t, "bool"))
	case protoreflect.EnumKind:
		values := f.Enum().Values()
		return protoreflect.ValueOf(values.Get(rapid.IntRange(0, values.Len()-1).Draw(t, "enum")).Number())
	case protoreflect.Int32Kind:
		return protoreflect.ValueOf(int32(n))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOf(n)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOf(uint32(n))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOf(uint64(n))
	case protoreflect.FloatKind:
		return protoreflect.ValueOf(float32(n))
	default:
		t.Fatalf("no random values for %s", f.FullName())
		return protoreflect.Value{}
	}
}
