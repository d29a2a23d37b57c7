package servicecmd

import (
	"testing"
)

func FuzzParseScale(f *testing.F) {
	f.Add("web=3")
	f.Add("=")
	f.Fuzz(func(t *testing.T, s string) {
		if name, _, err := parseScale(s); err == nil && name == "" {
			t.Errorf("%q has no name", s)
		}
	})
}

func FuzzParseRevision(f *testing.F) {
	f.Add("3")
	f.Add("0")
	f.Fuzz(func(t *testing.T, s string) {
		if n, err := parseRevision("web", s); err == nil && n == 0 {
			t.Errorf("%q is revision 0", s)
		}
	})
}

func FuzzParsePorts(f *testing.F) {
	f.Add("8080:80")
	f.Add("0")
	f.Fuzz(func(t *testing.T, s string) {
		if local, port, err := parsePorts(s); err == nil && (port == 0 || max(local, port) > 65535) {
			t.Errorf("%q is %d:%d", s, local, port)
		}
	})
}
