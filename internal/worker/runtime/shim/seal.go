package shim

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/json"
	"errors"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// sealedAnnotation is where daemons of earlier versions put the whole specification, sealed, in the one that containerd
// gets. Such a daemon starts this shim between an upgrade of the programs and its own restart.
const sealedAnnotation = "dev.skep.sealed"

// unsealSpec returns the specification in a sealed one.
func unsealSpec(data, key []byte) ([]byte, error) {
	var spec specs.Spec
	if err := json.Unmarshal(data, &spec); err != nil {
		return nil, err
	}
	text, ok := spec.Annotations[sealedAnnotation]
	if !ok {
		return nil, errors.New("it is not sealed")
	}
	record, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	return aead.Open(nil, nil, record, nil)
}
