package imagecopies

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
)

func TestOriginals(t *testing.T) {
	sum := func(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }
	copied, a, b := "db:latest@"+sum("0"), sum("a"), sum("b")
	for name, c := range map[string]struct {
		image, listed, written string
		want                   []string
	}{
		"several digests":         {copied, a + "," + b + "," + a, "db", []string{"db:latest@" + a, "db:latest@" + b}},
		"a one-off command":       {copied, a, "", []string{"db:latest@" + a}},
		"not adopted":             {copied, "", "db", nil},
		"never in a registry":     {copied, "local", "db", nil},
		"the copy has the digest": {copied, sum("0"), "db", nil},
		"another repository":      {copied, "other@" + a, "db", nil},
		"not pinned":              {"db:latest", a, "db", nil},
		"updated to another tag":  {"db:18@" + sum("0"), a, "db:17", nil},
	} {
		service := &api.Annotations{Labels: map[string]string{OriginalsLabel: c.listed, stackImageLabel: c.written}}
		if d := cmp.Diff(c.want, Originals(service, c.image)); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
}
