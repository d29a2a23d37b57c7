package certs

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

func start() time.Time { return time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC) }

func localKeys(tb testing.TB) *skepv1.HTTPSKeys {
	tb.Helper()
	root, key, err := NewLocalRoot(rand.Reader, "swarm", start())
	if err != nil {
		tb.Fatal(err)
	}
	return &skepv1.HTTPSKeys{LocalRoot: root, LocalKey: key}
}

// issue returns a certificate of the local authority for a template, with its key.
func issue(tb testing.TB, keys *skepv1.HTTPSKeys, template *x509.Certificate) (leaf, key []byte) {
	tb.Helper()
	root, err := pki.ParseRoot(keys.GetLocalRoot(), keys.GetLocalKey())
	if err == nil {
		leaf, key, err = sign(rand.Reader, root.Certs[0], root.Key, template)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return leaf, key
}

func valid(from time.Time, lifetime time.Duration, names ...string) *x509.Certificate {
	return &x509.Certificate{DNSNames: names, NotBefore: from, NotAfter: from.Add(lifetime)}
}

func TestCheckOwn(t *testing.T) {
	keys := localKeys(t)
	root := keys.GetLocalRoot()
	leaf, key := issue(t, keys, valid(start(), day, "Example.com", "*.example.com"))
	nameless, otherKey := issue(t, keys, valid(start(), day))
	windows := append([]byte("\ufeff"), bytes.ReplaceAll(slices.Concat(key, root, leaf), []byte("\n"), []byte("\r\n"))...)
	for name, c := range map[string]struct {
		data       []byte
		host, want string
	}{
		"chain and key":           {slices.Concat(leaf, root, key), "example.com", ""},
		"reversed, from Windows":  {windows, "shop.example.com", ""},
		"no final newline":        {slices.Concat(bytes.TrimSpace(leaf), key), "example.com", ""},
		"a second BOM":            {slices.Concat(key, []byte("\ufeff"), leaf), "example.com", ""},
		"wildcard":                {slices.Concat(leaf, key), "*.example.com", ""},
		"two labels below":        {slices.Concat(leaf, key), "a.b.example.com", "not for a.b.example.com"},
		"wildcard of a subdomain": {slices.Concat(leaf, key), "*.b.example.com", "not for *.b.example.com"},
		"no key":                  {leaf, "example.com", "and the private key"},
		"no certificate":          {key, "example.com", "the certificate chain"},
		"another key":             {slices.Concat(leaf, otherKey), "example.com", "does not belong"},
		"two keys":                {slices.Concat(leaf, key, otherKey), "example.com", "more than one"},
		"no names":                {slices.Concat(nameless, otherKey), "example.com", "no subject alternative names"},
		"encrypted key":           {slices.Concat(leaf, bytes.ReplaceAll(key, []byte("PRIVATE"), []byte("ENCRYPTED PRIVATE"))), "example.com", "decrypt"},
	} {
		err := CheckOwn(c.data, []string{c.host})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}

	secret := &api.Secret{Spec: &api.SecretSpec{Data: windows}}
	served := Served(store.Empty(), []routes.ServedHost{
		{Host: "example.com", Own: "tls", Secret: secret}, {Host: "example.org", Own: "tls", Secret: secret}, {Host: "example.net", Own: "gone"},
	})
	if len(served) != 1 || !bytes.Equal(served[0].GetChain(), slices.Concat(leaf, root)) {
		t.Fatalf("served %v, want only example.com, with the leaf first", served)
	}
	if _, err := tls.X509KeyPair(served[0].GetChain(), served[0].GetKey()); err != nil {
		t.Error(err)
	}
	for age, want := range map[time.Duration]string{-time.Hour: Unusable, 19 * time.Hour: Valid, 20 * time.Hour: Expiring, day: Expired} {
		got := Status(store.Empty(), routes.ServedHost{Host: "example.com", Own: "tls", Secret: secret}, start().Add(age))
		if got.GetState() != want {
			t.Errorf("after %s: got %v, want %s", age, got, want)
		}
	}
}

func TestLocalRootIsConstrained(t *testing.T) {
	keys := localKeys(t)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(keys.GetLocalRoot())
	verify := func(chain []byte, name string) error {
		leaf, err := pki.ParseCerts(chain)
		if err == nil {
			_, err = leaf[0].Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: start()})
		}
		return err
	}
	for host, want := range map[string]bool{
		"localhost": true, "shop.localhost": true, "*.shop.test": true, "db.corp.internal": true, "example.com": false, "contest": false,
	} {
		chain, _, err := IssueLocal(rand.Reader, keys, host, start())
		if err != nil {
			t.Fatal(err)
		}
		if err := verify(chain, strings.Replace(host, "*", "a", 1)); (err == nil) != want {
			t.Errorf("%s: verified with %v, want trust: %t", host, err, want)
		}
	}
	for _, address := range []string{"192.0.2.1", "2001:db8::1"} {
		template := valid(start(), day)
		template.IPAddresses = []net.IP{net.ParseIP(address)}
		if chain, _ := issue(t, keys, template); verify(chain, address) == nil {
			t.Errorf("the root can certify %s", address)
		}
	}
}

func FuzzCheckOwn(f *testing.F) {
	keys := localKeys(f)
	leaf, key := issue(f, keys, valid(start(), day, "example.com"))
	f.Add(slices.Concat(key, keys.GetLocalRoot(), leaf))
	f.Fuzz(func(t *testing.T, data []byte) {
		if CheckOwn(data, nil) != nil {
			return
		}
		b, _ := parseBundle(data)
		if _, err := tls.X509KeyPair(b.chain, b.key); err != nil {
			t.Errorf("accepted what a router cannot load: %v", err)
		}
	})
}
