package authz

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
)

func certOf(cn string, ous ...string) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: cn, OrganizationalUnit: ous}}
}

func TestRoleRules(t *testing.T) {
	for _, c := range []struct {
		rules []string
		cert  *x509.Certificate
		want  users.Role
	}{
		{nil, certOf("alice"), users.Admin}, // as with Docker, unless there are rules
		{nil, certOf("alice", "sales"), users.Admin},
		{nil, certOf("alice", "skep-viewer"), users.Viewer},
		{nil, certOf("alice", "skep-none"), users.NoRole},
		{nil, certOf("alice", "skep-viewer", "skep-operator"), users.Operator},
		{nil, certOf("alice", "skep-unheard-of"), users.Admin},
		{[]string{"cn=bob:admin"}, certOf("alice"), users.NoRole},
		{[]string{"cn=bob:admin"}, certOf("bob"), users.Admin},
		{[]string{"CN=bob:admin"}, certOf("bob"), users.Admin},
		{[]string{"cn=bob:admin"}, certOf("x", "bob"), users.NoRole},
		{[]string{"ou=dev:operator", "*:viewer"}, certOf("alice", "dev"), users.Operator},
		{[]string{"ou=dev:operator", "*:viewer"}, certOf("alice"), users.Viewer},
		{[]string{"cn=a:b:viewer"}, certOf("a:b"), users.Viewer},
		{[]string{"cn=bob:viewer"}, certOf("bob", "skep-admin"), users.Admin},
		{[]string{"*:none"}, certOf("bob"), users.NoRole},
	} {
		rules, err := ParseRoleRules(c.rules)
		if err != nil {
			t.Fatal(err)
		}
		if got := rules.RoleOf(c.cert); got != c.want {
			t.Errorf("%v: %v is %s, want %s", c.rules, c.cert.Subject, got, c.want)
		}
	}
	for _, bad := range []string{"", "bob", "cn=bob", "cn=:admin", "cn=bob:root", "sn=bob:admin", "bob:admin", ":admin", "*"} {
		if _, err := ParseRoleRules([]string{bad}); model.KindOf(err) != model.Invalid {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzParseRoleRules(f *testing.F) {
	for _, seed := range []string{"cn=a:admin", "*:none", "ou=b:viewer", ":", "=:", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		rules, err := ParseRoleRules([]string{text})
		if err == nil && !strings.HasPrefix(text, "*:") && rules.RoleOf(certOf("no such name")) != users.NoRole &&
			!strings.Contains(text, "no such name") {
			t.Errorf("%q gives a role to everyone", text)
		}
	})
}
