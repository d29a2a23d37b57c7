package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// LoginDescription marks the contexts that `skep login` has written, and so may replace.
const LoginDescription = "Skep swarm, by skep login"

// contextNameForm is the rule of Docker's client.
var contextNameForm = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.+-]+$`)

// ContextWriter stores the result of a sign-in. Its destination is checked beforehand, because a token works only once.
type ContextWriter func(*ContextFile) error

// LoginFileWriter returns a writer to a file that is missing, empty or from an earlier sign-in.
func LoginFileWriter(path string) (ContextWriter, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > 0 {
		if e, err := fileEndpoint(path); err != nil || e.file.Meta.Metadata["Description"] != LoginDescription {
			return nil, fmt.Errorf("%s exists, and is not from `skep login`: remove it, or name another file with -o", path)
		}
	}
	if dir := filepath.Dir(path); !localfile.Exists(dir) {
		return nil, fmt.Errorf("the directory %s does not exist: create it, or name another file with -o", dir)
	}
	return func(f *ContextFile) error {
		data, err := f.Encode(time.Now())
		if err != nil {
			return err
		}
		_, err = localfile.Write(path, 0o600, false, bytes.NewReader(data))
		return err
	}, nil
}

// LoginContextWriter returns a writer to a docker context that is missing, or from an earlier sign-in at the same host. It
// does not change the current context.
func (a *App) LoginContextWriter(name, host string) (ContextWriter, error) {
	if !contextNameForm.MatchString(name) || name == "default" {
		return nil, fmt.Errorf("%q cannot be the name of a docker context: choose another with --context", name)
	}
	dir, err := a.dockerDir()
	if err != nil {
		return nil, err
	}
	if have, err := a.contextMeta(name); err == nil {
		if have.Metadata["Description"] != LoginDescription || have.Endpoints["docker"].Host != host {
			return nil, fmt.Errorf("the docker context %s exists, and is not from a sign-in at %s: "+
				"choose another name with --context, or run `docker context rm %[1]s`", name, host)
		}
	}
	return func(f *ContextFile) error {
		if err := storeContext(filepath.Join(dir, "contexts"), name, f); err != nil {
			return fmt.Errorf("write docker context %s: %w", name, err)
		}
		return nil
	}, nil
}

func storeContext(dir, name string, f *ContextFile) error {
	meta, err := json.Marshal(DockerMeta{Name: name, Metadata: f.Meta.Metadata, Endpoints: f.Meta.Endpoints})
	if err != nil {
		return err
	}
	tlsDir := filepath.Join(dir, "tls", ContextID(name), "docker")
	for _, file := range []struct {
		dir, name string
		content   []byte
	}{
		{tlsDir, "ca.pem", f.CA},
		{tlsDir, "key.pem", f.Key},
		{tlsDir, "cert.pem", f.Cert},
		{filepath.Join(dir, "meta", ContextID(name)), "meta.json", meta}, // last, since it makes the context visible
	} {
		if err := os.MkdirAll(file.dir, 0o700); err != nil {
			return err
		}
		if _, err := localfile.Write(filepath.Join(file.dir, file.name), 0o600, false, bytes.NewReader(file.content)); err != nil {
			return err
		}
	}
	return nil
}
