package cmdutil

import (
	"archive/tar"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// maxContextFile bounds the size of a ContextFile.
const maxContextFile = 1 << 20

// ContextFile is a user's access to a swarm: a docker context with its certificates, in the format of `docker context
// export`.
type ContextFile struct {
	Meta          DockerMeta
	CA, Cert, Key []byte
}

// Encode returns the content of the file.
func (f *ContextFile) Encode(now time.Time) ([]byte, error) {
	meta, err := json.Marshal(f.Meta)
	if err != nil {
		return nil, fmt.Errorf("make docker context: %w", err)
	}
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, entry := range []struct {
		name    string
		mode    int64
		content []byte
	}{
		{"meta.json", 0o644, meta},
		{"tls/", 0o700, nil},
		{"tls/docker/", 0o700, nil},
		{"tls/docker/ca.pem", 0o600, f.CA},
		{"tls/docker/cert.pem", 0o600, f.Cert},
		{"tls/docker/key.pem", 0o600, f.Key},
	} {
		h := &tar.Header{Name: entry.name, Mode: entry.mode, Size: int64(len(entry.content)), ModTime: now, Typeflag: tar.TypeReg}
		if entry.content == nil {
			h.Typeflag = tar.TypeDir
		}
		if err := archive.WriteHeader(h); err != nil {
			return nil, fmt.Errorf("make docker context: %w", err)
		}
		if _, err := archive.Write(entry.content); err != nil {
			return nil, fmt.Errorf("make docker context: %w", err)
		}
	}
	if err := archive.Close(); err != nil {
		return nil, fmt.Errorf("make docker context: %w", err)
	}
	return out.Bytes(), nil
}

func decodeContextFile(r io.Reader) (*ContextFile, error) {
	f := new(ContextFile)
	var meta []byte
	parts := map[string]*[]byte{"meta.json": &meta, "tls/docker/ca.pem": &f.CA, "tls/docker/cert.pem": &f.Cert, "tls/docker/key.pem": &f.Key}
	for archive := tar.NewReader(io.LimitReader(r, maxContextFile)); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil && parts[h.Name] != nil {
			*parts[h.Name], err = io.ReadAll(io.LimitReader(archive, maxContextFile))
		}
		if err != nil {
			return nil, err
		}
	}
	if len(meta) == 0 || len(f.CA) == 0 || len(f.Cert) == 0 || len(f.Key) == 0 {
		return nil, errors.New("it has no address or no certificates")
	}
	return f, json.Unmarshal(meta, &f.Meta)
}

// fileEndpoint returns the endpoint of the ContextFile at a path.
func fileEndpoint(path string) (Endpoint, error) {
	in, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return Endpoint{}, fmt.Errorf("host: there is no file %q, and it is not an address such as ssh://USER@SERVER", path)
	} else if err != nil {
		return Endpoint{}, err
	}
	defer in.Close() //nolint:errcheck // only read
	f, err := decodeContextFile(in)
	if err != nil && filepath.Ext(path) == ".login" {
		return Endpoint{}, fmt.Errorf("%s is a login file, which has no certificate: get one with `skep login %[1]s`", path)
	}
	if err != nil {
		return Endpoint{}, fmt.Errorf("%s is not a file from `skep user add` or `skep login -o`, or was damaged by a copy as text: %w", path, err)
	}
	e := f.Meta.endpoint()
	e.file, e.path = f, path
	return e, e.check()
}

func (f *ContextFile) tlsConfig() (*tls.Config, error) {
	pair, err := tls.X509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(f.CA) {
		return nil, errors.New("it has no CA certificate")
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

// OwnKey returns the private key that the app connects with, in PEM, and a function that replaces its certificate and
// returns the path that it has written.
func (a *App) OwnKey() (key []byte, store func(cert []byte) (string, error), err error) {
	e, err := a.resolveHost()
	switch {
	case err != nil:
		return nil, nil, err
	case e.file != nil:
		return e.file.Key, func(cert []byte) (string, error) {
			e.file.Cert = cert
			data, err := e.file.Encode(time.Now())
			if err == nil {
				_, err = localfile.Write(e.path, 0o600, false, bytes.NewReader(data))
			}
			return e.path, err
		}, nil
	case e.key == "" || e.cert == "":
		return nil, nil, fmt.Errorf("you connect to %s without a user's file or docker context: "+
			"select yours with --host or DOCKER_CONTEXT, or name the user to renew", e.Host)
	}
	key, err = os.ReadFile(e.key)
	return key, func(cert []byte) (string, error) {
		_, err := localfile.Write(e.cert, 0o600, false, bytes.NewReader(cert))
		return e.cert, err
	}, err
}
