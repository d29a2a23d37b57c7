package cmdutil

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"runtime"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// ContextName is the docker context that `skep up` makes.
const ContextName = "skep"

// DockerMeta is a context as the docker client keeps it in contexts/meta/<id>/meta.json,
// where id is the SHA-256 of the name.
type DockerMeta struct {
	Name      string
	Metadata  map[string]any
	Endpoints map[string]DockerEndpoint
}

// DockerEndpoint is the address of a daemon in a context.
type DockerEndpoint struct {
	Host          string `json:",omitempty"`
	SkipTLSVerify bool
}

// dockerDir returns the directory of the docker client's configuration.
func (a *App) dockerDir() (string, error) {
	if dir := a.Getenv("DOCKER_CONFIG"); dir != "" {
		return dir, nil
	}
	home := a.Getenv("HOME")
	if runtime.GOOS == "windows" { // as the docker client, also in shells that set HOME
		home = a.Getenv("USERPROFILE")
	}
	if home == "" { // e.g. when started by cloud-init or systemd
		u, err := user.Current()
		if err != nil || u.HomeDir == "" {
			return "", errors.New("find docker configuration: set HOME or DOCKER_CONFIG")
		}
		home = u.HomeDir
	}
	return filepath.Join(home, ".docker"), nil
}

// ContextID returns the name of the directories in which the docker client stores a context.
func ContextID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:])
}

// currentContext returns the name of the docker context in use, empty for none.
func (a *App) currentContext() (string, error) {
	if name := a.Getenv("DOCKER_CONTEXT"); name != "" {
		return name, nil
	}
	dir, err := a.dockerDir()
	if err != nil {
		return "", nil //nolint:nilerr // without a home there is no context
	}
	data, err := os.ReadFile(filepath.Join(dir, "config.json"))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read docker configuration: %w", err)
	}
	var cfg struct {
		CurrentContext string `json:"currentContext"`
	}
	if err := json.Unmarshal(data, &cfg); err != nil {
		return "", fmt.Errorf("read docker configuration: %w", err)
	}
	return cfg.CurrentContext, nil
}

// ReadContext returns the endpoint of a docker context.
func (a *App) ReadContext(name string) (Endpoint, error) {
	dir, err := a.dockerDir()
	if err != nil {
		return Endpoint{}, err
	}
	meta, err := a.contextMeta(name)
	if err != nil {
		return Endpoint{}, err
	}
	e := meta.endpoint()
	if e.Host == "" {
		return Endpoint{}, fmt.Errorf("docker context %q names no docker endpoint", name)
	}
	if err := e.check(); err != nil {
		return Endpoint{}, fmt.Errorf("use docker context %q: %w: %s", name, err, selectSwarm)
	}
	tls := filepath.Join(dir, "contexts", "tls", ContextID(name), "docker")
	for file, field := range map[string]*string{"ca.pem": &e.ca, "cert.pem": &e.cert, "key.pem": &e.key} {
		if path := filepath.Join(tls, file); localfile.Exists(path) {
			*field = path
		}
	}
	return e, nil
}

// contextMeta reads the docker client's metadata for a context.
func (a *App) contextMeta(name string) (meta DockerMeta, err error) {
	dir, err := a.dockerDir()
	if err != nil {
		return meta, err
	}
	data, err := os.ReadFile(filepath.Join(dir, "contexts", "meta", ContextID(name), "meta.json"))
	if errors.Is(err, os.ErrNotExist) {
		return meta, fmt.Errorf("docker context %q does not exist: choose one with `docker context use`, or name a host with -H", name)
	}
	if err == nil {
		err = json.Unmarshal(data, &meta)
	}
	if err != nil {
		return meta, fmt.Errorf("read docker context %q: %w", name, err)
	}
	return meta, nil
}

// contextDescription distinguishes the context created by `skep up` from a user's context of the same name.
const contextDescription = "the Skep node on this machine"

// WriteContext creates the docker context skep, or replaces the one it created earlier. It does not change the current
// context.
func (a *App) WriteContext(host string) error {
	dir, err := a.dockerDir()
	if err != nil {
		return err
	}
	if have, err := a.contextMeta(ContextName); err == nil && have.Endpoints["docker"].Host != host &&
		have.Metadata["Description"] != contextDescription {
		a.Infof("the docker context %s is yours and stays as it is; the node is at %s: `docker -H %s` reaches it", ContextName, host, host)
		return nil
	}
	data, err := json.Marshal(DockerMeta{
		Name:      ContextName,
		Metadata:  map[string]any{"Description": contextDescription},
		Endpoints: map[string]DockerEndpoint{"docker": {Host: host}},
	})
	if err != nil {
		return fmt.Errorf("write docker context: %w", err)
	}
	meta := filepath.Join(dir, "contexts", "meta", ContextID(ContextName))
	if err := os.MkdirAll(meta, 0o755); err != nil {
		return fmt.Errorf("write docker context: %w", err)
	}
	// as the docker client makes it
	if _, err := localfile.Write(filepath.Join(meta, "meta.json"), 0o644, false, bytes.NewReader(data)); err != nil {
		return fmt.Errorf("make docker context: %w", err)
	}
	return nil
}

// RemoveContext removes the docker context skep if it is there and points at host.
func (a *App) RemoveContext(host string) error {
	e, err := a.ReadContext(ContextName)
	if err != nil || e.Host != host {
		return nil //nolint:nilerr // nothing of ours to remove
	}
	dir, err := a.dockerDir()
	if err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(dir, "contexts", "meta", ContextID(ContextName))); err != nil {
		return fmt.Errorf("remove docker context: %w", err)
	}
	return nil
}
