package nodespec

import (
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestReadGenericResources(t *testing.T) {
	for _, c := range []struct{ list, want, bad string }{
		{"", "", ""},
		{"ssd=3 gpu=UUID2 gpu=UUID1", "gpu=UUID1 gpu=UUID2 ssd=3", ""},
		{"ssd=0", "ssd=0", ""},
		{"ssd", "", "ssd"},
		{"ssd=", "", "ssd="},
		{"=3", "", "=3"},
		{"ssd=-1", "", "ssd=-1"},
		{"gpu=0 gpu=1", "", "gpu=1"},
		{"gpu=a gpu=1", "", "gpu=1"},
		{"gpu=1 gpu=a", "", "gpu=a"},
		{"gpu=a b=1 gpu=a", "", "gpu=a"},
		{"gpu=a,b", "", "gpu=a,b"},
	} {
		got, bad, err := ReadGenericResources(strings.Fields(c.list))
		if text := genericText(got); text != c.want || bad != c.bad || (err != nil) != (c.bad != "") {
			t.Errorf("%s: %s, %q: %v", c.list, text, bad, err)
		}
	}
}

func genericText(list []*api.GenericResource) string {
	var out []string
	for _, g := range list {
		if d := g.GetDiscreteResourceSpec(); d != nil {
			out = append(out, d.GetKind()+"="+strconv.FormatInt(d.GetValue(), 10))
			continue
		}
		out = append(out, g.GetNamedResourceSpec().GetKind()+"="+g.GetNamedResourceSpec().GetValue())
	}
	return strings.Join(out, " ")
}

func FuzzReadGenericResources(f *testing.F) {
	f.Add("gpu=a", "gpu=b")
	f.Add("ssd=3", "x=1")
	f.Fuzz(func(t *testing.T, a, b string) {
		list, _, err := ReadGenericResources([]string{a, b})
		if err == nil && len(list) != 2 {
			t.Errorf("%q and %q are %v", a, b, list)
		}
	})
}
