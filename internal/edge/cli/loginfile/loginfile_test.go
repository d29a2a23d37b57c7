package loginfile

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

func sample(t testing.TB) (*File, string) {
	t.Helper()
	root, err := pki.NewUsersRoot(rand.Reader, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := &File{Manager: "[2001:db8::1]:2376", OtherManagers: []string{"b:2376", "c:2376"}, User: "null", Authority: root.Certs[0], Provider: &skepv1.IdentityProvider{
		Name: "corp", Issuer: "https://id.example.com/", ClientId: "007", Scopes: []string{"groups", "api://x"}, Ca: root.CertPEM,
	}}
	text, err := f.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return f, string(text)
}

func same(a, b *File) bool {
	return slices.Equal(a.Managers(), b.Managers()) && a.User == b.User && a.Authority.Equal(b.Authority) && proto.Equal(a.Provider, b.Provider)
}

func TestRoundTrip(t *testing.T) {
	want, text := sample(t)
	for _, variant := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), strings.TrimSpace(text)} {
		if got, err := Parse("f", []byte(variant)); err != nil || !same(got, want) {
			t.Errorf("got %v, %v from\n%s", got, err, variant)
		}
	}
}

// TestNewerSettings checks that only a file which older clients cannot use has a version and keys that they reject.
func TestNewerSettings(t *testing.T) {
	for hasSecret, want := range map[bool]string{false: "\n# callback-port: 5556\nversion: 1\n", true: "\nversion: 2\n"} {
		f, _ := sample(t)
		f.Provider.HasSecret, f.Provider.CallbackPort = hasSecret, 5556
		text, _ := f.Encode()
		got, err := Parse("f", []byte(strings.ReplaceAll(string(text), "\n", "\r\n")))
		if err != nil || !same(got, f) || !strings.Contains(string(text), want) || strings.Contains(string(text), "client-type") != hasSecret {
			t.Errorf("got %v, %v from\n%s", got, err, text)
		}
	}
}

func TestInvalidFiles(t *testing.T) {
	_, text := sample(t)
	_, certificate, _ := strings.Cut(text, "authority: |\n")
	edit := func(old, updated string) string { return strings.Replace(text, old, updated, 1) }
	for want, variant := range map[string]string{
		"not a login file":        "",
		"exactly one certificate": text + certificate,
		"user is set twice":       text + "user: root\n",
		`no key "audience"`:       text + "audience: skep:other\n",
		"only version 1":          edit("version: 1", "version: 3"),
		"only client-type":        text + "client-type: public\n",
		"callback-port":           text + "# callback-port: 70000\n",
		"provider is missing":     edit("provider: corp\n", ""),
		"takes one value":         edit("corp", "[a, b]"),
		"must be HOST:PORT":       edit("]:2376", "]"),
		`"b" must be HOST:PORT`:   edit("b:2376", "b"),
		"https://":                edit("https:", "http:"),
		"issuer-ca must be":       edit("BEGIN", "START"),
	} {
		if _, err := Parse("f", []byte(variant)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	_, text := sample(f)
	f.Add([]byte(text))
	f.Fuzz(func(t *testing.T, data []byte) {
		first, err := Parse("f", data)
		if err != nil {
			return
		}
		data, err = first.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if second, err := Parse("f", data); err != nil || !same(first, second) {
			t.Errorf("%v became %v, %v", first, second, err)
		}
	})
}
