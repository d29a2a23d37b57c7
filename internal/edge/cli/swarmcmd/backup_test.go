package swarmcmd

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backupstore"
	_ "github.com/skep-dev/skep/internal/sim/golden" // defines -update for `go test ./internal/edge/cli/... -update`
)

// TestOpenBackup: the key file may come from any editor.
func TestOpenBackup(t *testing.T) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, identity.Recipient())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w, "state"); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	backup, key := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(backup, sealed.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	text := "# a key\n" + identity.String() + "\n"
	wide := []byte("\xff\xfe")
	for _, u := range utf16.Encode([]rune(text)) {
		wide = binary.LittleEndian.AppendUint16(wide, u)
	}
	for form, content := range map[string]string{
		"plain": text, "byte order mark": "\ufeff" + text, "UTF-16": string(wide), "CRLF": strings.ReplaceAll(text, "\n", "\r\n"),
		"no line end": identity.String(),
	} {
		if err := os.WriteFile(key, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		data, closeFile, err := openBackup(new(cmdutil.App), backup, key, "")
		if err != nil {
			t.Errorf("%s: %v", form, err)
			continue
		}
		if got, err := io.ReadAll(data); err != nil || string(got) != "state" {
			t.Errorf("%s: %q, %v", form, got, err)
		}
		closeFile()
	}
	other, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(key, []byte(other.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, err := openBackup(new(cmdutil.App), backup, key, ""); err == nil || !strings.Contains(err.Error(), "does not decrypt "+backup) {
		t.Errorf("with another key: %v", err)
	}
}

// TestLockedIdentity opens a backup with the key of a locked manager.
func TestLockedIdentity(t *testing.T) {
	dir := backupstore.Store{Dir: t.TempDir()}
	unlock := pki.EncodeUnlockKey(bytes.Repeat([]byte{7}, 32))
	identity, err := dir.Key(unlock)
	if err != nil {
		t.Fatal(err)
	}
	backup, err := dir.Put("upgrade", "", time.Now(), []byte("state"), 1, identity.Recipient())
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(dir.Dir, backupstore.KeyFile)
	for text, want := range map[string]string{
		"": "--unlock-key", unlock + "\r\n": "", pki.EncodeUnlockKey(bytes.Repeat([]byte{8}, 32)): "does not open", "no key": "unlock key",
	} {
		file := ""
		if text != "" {
			file = filepath.Join(t.TempDir(), "unlock")
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		data, closeFile, err := openBackup(new(cmdutil.App), backup, key, file)
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("with unlock key %q: %v, want %q", text, err, want)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(data); err != nil || string(got) != "state" {
			t.Errorf("%q, %v", got, err)
		}
		closeFile()
	}
}
