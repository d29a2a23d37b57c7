package cli

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"time"
)

// contextFile is what `docker context import` reads: a docker context with its certificates, as `docker
// context export` writes it.
func contextFile(now time.Time, meta dockerMeta, ca, cert, key []byte) ([]byte, error) {
	described, err := json.Marshal(meta)
	if err != nil {
		return nil, fmt.Errorf("make docker context: %w", err)
	}
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, f := range []struct {
		name    string
		mode    int64
		content []byte
	}{
		{"meta.json", 0o644, described},
		{"tls/", 0o700, nil},
		{"tls/docker/", 0o700, nil},
		{"tls/docker/ca.pem", 0o600, ca},
		{"tls/docker/cert.pem", 0o600, cert},
		{"tls/docker/key.pem", 0o600, key},
	} {
		h := &tar.Header{Name: f.name, Mode: f.mode, Size: int64(len(f.content)), ModTime: now, Typeflag: tar.TypeReg}
		if f.content == nil {
			h.Typeflag = tar.TypeDir
		}
		if err := archive.WriteHeader(h); err != nil {
			return nil, fmt.Errorf("make docker context: %w", err)
		}
		if _, err := archive.Write(f.content); err != nil {
			return nil, fmt.Errorf("make docker context: %w", err)
		}
	}
	if err := archive.Close(); err != nil {
		return nil, fmt.Errorf("make docker context: %w", err)
	}
	return out.Bytes(), nil
}
