package gitsource

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// HookPath precedes STACK/SECRET in the URL of a webhook.
	HookPath = "/hook/"
	// WakeInterval is the shortest time between two checks that a stack's webhook causes.
	WakeInterval = 5 * time.Second
)

// HookDigest returns the form in which the swarm stores the secret of a webhook.
func HookDigest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// IsHookDigest reports whether a text has the form of a result of HookDigest.
func IsHookDigest(text string) bool {
	sum, err := hex.DecodeString(text)
	return err == nil && len(sum) == sha256.Size && hex.EncodeToString(sum) == text
}

// HasHook reports whether a record, which may be nil, has the webhook with a digest.
func HasHook(r *skepv1.GitRecord, digest string) bool {
	return digest != "" && subtle.ConstantTimeCompare([]byte(r.GetHookDigest()), []byte(digest)) == 1
}
