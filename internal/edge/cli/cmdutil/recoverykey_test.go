package cmdutil

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
)

// TestRecoveryKeyWithTypingError: the error said that such a key does not begin as it should.
func TestRecoveryKeyWithTypingError(t *testing.T) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key, file := identity.String(), filepath.Join(t.TempDir(), "key")
	for text, want := range map[string]string{
		key[:30] + "B" + key[31:]:           "has a typing error", // no key has a B there
		strings.ToLower(key[:73]):           "has a typing error",
		strings.Replace(key, "-1", "-I", 1): "has a typing error",
		identity.Recipient().String():       "is not a recovery key",
		"my password":                       "is not a recovery key",
	} {
		if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := new(App).ReadRecoveryKey(file)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), key[16:30]) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
