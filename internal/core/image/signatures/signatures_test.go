package signatures

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

var (
	sum1 = "sha256:" + strings.Repeat("1", 64)
	sum2 = "sha256:" + strings.Repeat("2", 64)
)

// signer makes signatures as cosign does.
type signer struct {
	crypto.Signer

	pem []byte
}

func newSigner(t *testing.T, key crypto.Signer) signer {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	return signer{key, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})}
}

func ecdsaSigner(t *testing.T) signer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return newSigner(t, key)
}

func (s signer) keys(t *testing.T, name string) []*skepv1.TrustedKey {
	t.Helper()
	keys, err := ParseKeys(name, s.pem)
	if err != nil || len(keys) != 1 {
		t.Fatalf("%v, %v", keys, err)
	}
	return keys
}

func (s signer) sign(t *testing.T, digest string) *skepv1.ImageSignature {
	t.Helper()
	payload := fmt.Sprintf(`{"critical":{"identity":{"docker-reference":"x"},"image":{"docker-manifest-digest":%q},"type":"cosign `+
		`container image signature"},"optional":null}`, digest)
	message, hash := []byte(payload), crypto.Hash(0)
	if _, ok := s.Public().(ed25519.PublicKey); !ok {
		sum := sha256.Sum256(message)
		message, hash = sum[:], crypto.SHA256
	}
	signature, err := s.Sign(rand.Reader, message, hash)
	if err != nil {
		t.Fatal(err)
	}
	return &skepv1.ImageSignature{Type: SimpleSigning, Payload: []byte(payload), Signature: signature}
}

// TestSignedBy: a signature counts for its image and its key alone, whatever the kind of the key.
func TestSignedBy(t *testing.T) {
	long, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	_, edwards, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	other := ecdsaSigner(t)
	for name, s := range map[string]signer{"ECDSA": ecdsaSigner(t), "RSA": newSigner(t, long), "Ed25519": newSigner(t, edwards)} {
		keys, good := s.keys(t, name), s.sign(t, sum1)
		if SignedBy(keys, sum1, []*skepv1.ImageSignature{other.sign(t, sum1), good}) != keys[0] {
			t.Errorf("%s: a signature is not found", name)
		}
		forged := s.sign(t, sum2)
		forged.Payload = good.GetPayload()
		for what, list := range map[string][]*skepv1.ImageSignature{
			"none": nil, "of another image": {s.sign(t, sum2)}, "by another key": {other.sign(t, sum1)}, "moved": {forged},
			"of another type": {{Type: Statement, Payload: good.GetPayload(), Signature: good.GetSignature()}},
		} {
			if SignedBy(keys, sum1, list) != nil {
				t.Errorf("%s: a signature counts, %s", name, what)
			}
		}
	}
}

// TestParseKeys: public keys are read as users save them, and other input is rejected with advice.
func TestParseKeys(t *testing.T) {
	s := ecdsaSigner(t)
	want := Fingerprint(s.keys(t, "cosign.pub")[0])
	text := string(s.pem)
	wide := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		wide = binary.LittleEndian.AppendUint16(wide, u)
	}
	for name, data := range map[string]string{
		"Windows": strings.ReplaceAll(text, "\n", "\r\n"), "UTF-16": string(wide), "mark": "\ufeff" + text, "no end": strings.TrimSpace(text),
		"indented": "  " + strings.ReplaceAll(text, "\n", "\n  "), "with a note": "our key:\n\n" + text + "\nkeep it\n",
	} {
		keys, err := ParseKeys(name, []byte(data))
		if err != nil || len(keys) != 1 || Fingerprint(keys[0]) != want {
			t.Errorf("%s: %v, %v", name, keys, err)
		}
	}
	if keys, err := ParseKeys("two", []byte(text+string(ecdsaSigner(t).pem))); err != nil || len(keys) != 2 {
		t.Errorf("%v, %v", keys, err)
	}
	short, err := rsa.GenerateKey(rand.Reader, 1024)
	if err == nil {
		if _, err := ParseKeys("short", newSigner(t, short).pem); err == nil || !strings.Contains(err.Error(), "1024 bits is too short") {
			t.Errorf("short: %v", err)
		}
	}
	for want, data := range map[string]string{
		"has a private key":  "-----BEGIN ENCRYPTED SIGSTORE PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED SIGSTORE PRIVATE KEY-----\n",
		"has no public key":  "ssh-ed25519 AAAA me@here",
		"not a public key":   "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n",
		"read key in broken": "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n",
	} {
		if _, err := ParseKeys("broken", []byte(data)); model.KindOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

// TestRepository: rules name repositories as Docker finds them.
func TestRepository(t *testing.T) {
	for _, image := range []string{
		"alpine", "alpine:3", "me/app", "docker.io/me/app", "index.docker.io/me/app:1", "docker.io/alpine", "localhost/app",
		"localhost:5000/app:1",
		"registry.test/a/b/c:1@" + sum1, "10.0.0.1:5000/app@" + sum1, "[::1]:5000/app",
	} {
		named, err := reference.ParseNormalizedNamed(image)
		if err != nil {
			t.Fatal(image, err)
		}
		if got := Repository(image); got != named.Name() {
			t.Errorf("%s: %s, want %s", image, got, named.Name())
		}
	}
}

// TestRuleFor: of the rules that name an image, the longest counts.
func TestRuleFor(t *testing.T) {
	var rules []*skepv1.TrustRule
	for _, text := range []string{
		"*", "registry.test/*", "registry.test/shop/*", "https://Registry.test/shop/web", "nginx", "docker.io/library/*", "me/*",
	} {
		pattern, err := Pattern(text)
		if err != nil {
			t.Fatal(err)
		}
		r := &skepv1.TrustRule{Images: pattern, Keys: []*skepv1.TrustedKey{{}}}
		if text == "docker.io/library/*" {
			r.Keys = nil
		}
		rules = append(rules, r)
	}
	for image, want := range map[string]string{
		"registry.test/shop/web:1": "registry.test/shop/web", "registry.test/shop/web/x": "registry.test/shop/*",
		"registry.test/shops/web": "registry.test/*",
		"other.test/web":          "*", "nginx:1": "docker.io/library/nginx", "redis": "", "me/app": "docker.io/me/*", "you/app": "*",
	} {
		if got := RuleFor(rules, image).GetImages(); got != want {
			t.Errorf("%s: rule %q, want %q", image, got, want)
		}
	}
	for _, text := range []string{"", "registry.test/sh*", "a*b", "registry.test/", "two words", "**", `"quoted"`} {
		if pattern, err := Pattern(text); model.KindOf(err) != model.Invalid {
			t.Errorf("%q: %q, %v", text, pattern, err)
		}
	}
}

func begin(t *testing.T) *store.Tx {
	t.Helper()
	tx := store.Begin(store.Empty(), 1, time.Unix(1e9, 0))
	return tx
}

func task(image string, state api.TaskState) *api.Task {
	return &api.Task{
		Id: "t", Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}},
		Status: &api.TaskStatus{State: state},
	}
}

// TestGiven: a node gets with a task what it needs to check the image again, and refuses one that is not signed.
func TestGiven(t *testing.T) {
	s, tx := ecdsaSigner(t), begin(t)
	if err := SetRules(tx, rand.Reader, []*skepv1.TrustRule{{Images: "registry.test/*", Keys: s.keys(t, "cosign.pub")}}); err != nil {
		t.Fatal(err)
	}
	if err := Keep(tx, rand.Reader,
		&skepv1.ImageSignatures{Digest: sum1, Signatures: []*skepv1.ImageSignature{s.sign(t, sum1), s.sign(t, sum2)}}); err != nil {
		t.Fatal(err)
	}
	view := tx.Commit(1)
	if n := len(Known(view, sum1).GetSignatures()); n != 1 {
		t.Errorf("%d signatures are kept, want the one that is about the image", n)
	}
	for _, c := range []struct{ image, digest, refused string }{
		{"registry.test/web:1@" + sum1, sum1, ""},
		{
			"registry.test/web:1@" + sum2, "",
			"rule registry.test/* refuses image registry.test/web:1@" + sum2 + ": it has no signature by cosign.pub",
		},
		{"registry.test/web:1", "", "its digest is unknown"},
		{"other.test/web:1", "", ""},
	} {
		before := task(c.image, api.TaskState_ASSIGNED)
		digest, err := Check(Given(view, before))
		if digest != c.digest || (err != nil) != (c.refused != "") || err != nil && !strings.Contains(err.Error(), c.refused) {
			t.Errorf("%s: %q, %v", c.image, digest, err)
		}
		if before.GetAnnotations() != nil {
			t.Error("the task itself was changed")
		}
		if running := task(c.image, api.TaskState_RUNNING); Given(view, running) != running {
			t.Error("a running task is checked again")
		}
	}
}

// TestKeep: signatures stay while a service has their image, and those by trusted keys outlast a flood of others.
func TestKeep(t *testing.T) {
	s, tx := ecdsaSigner(t), begin(t)
	if err := SetRules(tx, rand.Reader, []*skepv1.TrustRule{{Images: "*", Keys: s.keys(t, "cosign.pub")}}); err != nil {
		t.Fatal(err)
	}
	flood := &skepv1.ImageSignatures{Digest: sum1}
	for range 2 * MostSignatures {
		junk := s.sign(t, sum1)
		junk.Signature = []byte(rand.Text())
		flood.Signatures = append(flood.Signatures, junk)
	}
	for _, found := range []*skepv1.ImageSignatures{flood, {Digest: sum1, Signatures: []*skepv1.ImageSignature{s.sign(t, sum1)}}} {
		if err := Keep(tx, rand.Reader, found); err != nil {
			t.Fatal(err)
		}
	}
	image := "web@" + sum1
	if n, why := len(Known(tx.Snapshot(), sum1).GetSignatures()), Refuses(tx.Snapshot(), "web", image); n != MostSignatures || why != "" {
		t.Errorf("%d signatures, %q", n, why)
	}
	service := &api.Service{Id: "s", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "web"}, Task: task(image, 0).GetSpec()}}
	if err := tx.Create(service); err != nil {
		t.Fatal(err)
	}
	later := func(s *store.Snapshot, hours int, digest string) *store.Snapshot {
		tx := store.Begin(s, uint64(hours), time.Unix(1e9, 0).Add(time.Duration(hours)*time.Hour))
		if err := Keep(tx, rand.Reader, &skepv1.ImageSignatures{Digest: digest, Signatures: []*skepv1.ImageSignature{{
			Type: SimpleSigning, Signature: []byte("x"),
			Payload: []byte(`{"critical":{"image":{"docker-manifest-digest":"` + digest + `"},"type":"cosign container image signature"}}`),
		}}}); err != nil {
			t.Fatal(err)
		}
		return tx.Commit(uint64(hours))
	}
	view := later(tx.Commit(1), 2, sum2)
	view = later(view, 4, "sha256:"+strings.Repeat("3", 64))
	if Known(view, sum1) == nil || Known(view, sum2) != nil {
		t.Error("signatures of a service's image are gone, or others stay")
	}

	// After two more releases, only the history has the image. A rollback to it needs its signatures.
	for i, next := range []string{"web:2", "web:3"} {
		tx := store.Begin(view, uint64(5+i), time.Unix(1e9, 0).Add(5*time.Hour))
		updated := model.Clone(view.Service("s"))
		updated.PreviousSpec, updated.Spec.Task = model.Clone(updated.GetSpec()), task(next, 0).GetSpec()
		if err := errors.Join(tx.Update(updated), history.Record(tx, history.Author{Who: ""})); err != nil {
			t.Fatal(err)
		}
		view = tx.Commit(uint64(5 + i))
	}
	view = later(view, 8, sum2)
	if Known(view, sum1) == nil {
		t.Error("the signatures of an earlier revision's image are gone")
	}
}

// FuzzSignature: whatever a registry sends is read without a panic, and nothing that is not signed counts.
func FuzzSignature(f *testing.F) {
	f.Add([]byte(`{"dsseEnvelope":{"payload":"e30=","payloadType":"application/vnd.in-toto+json","signatures":[{"sig":"AAAA"}]}}`))
	f.Add([]byte(`{"critical":{"image":{"docker-manifest-digest":"sha256:1"},"type":"cosign container image signature"}}`))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		f.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		f.Fatal(err)
	}
	keys := []*skepv1.TrustedKey{{Der: der}}
	f.Fuzz(func(t *testing.T, data []byte) {
		list, _ := ParseBundle(data)
		list = append(list, &skepv1.ImageSignature{Type: SimpleSigning, Payload: data, Signature: data})
		if SignedBy(keys, sum1, list) != nil || SignedBy(keys, "sha256:1", list) != nil {
			t.Error("an invalid signature is accepted")
		}
		if s, err := ParseSimple(data, string(data)); err == nil && SignedBy(keys, "sha256:1", []*skepv1.ImageSignature{s}) != nil {
			t.Error("an invalid signature is accepted")
		}
		_, _ = ParseKeys("x", data)
	})
}

// TestRulesIgnoreTheSpellingOfRegistries checks that another name for the same host and port does not escape a rule.
func TestRulesIgnoreTheSpellingOfRegistries(t *testing.T) {
	for _, c := range []struct {
		pattern, image string
		applies        bool
	}{
		{"localhost:5000/signed/*", "localhost:05000/signed/app:2", true},
		{"registry.test/*", "registry.test:443/app:1", true},
		{"registry.test:443/*", "registry.test/app:1", true},
		{"registry.test/app", "Registry.Test.:0443/app@" + sum1, true},
		{"docker.io/library/nginx", "registry-1.docker.io/library/nginx:1", true},
		{"[::1]:5000/*", "[::1]:005000/app", true},
		{"registry.test/*", "registry.test:4430/app", false},
		{"docker.io/registry/*", "registry:443/app", false},
	} {
		rules := []*skepv1.TrustRule{{Images: c.pattern, Keys: []*skepv1.TrustedKey{{}}}}
		if applies := RuleFor(rules, c.image) != nil; applies != c.applies {
			t.Errorf("rule %s applies to %s: %t, want %t", c.pattern, c.image, applies, c.applies)
		}
	}
}
