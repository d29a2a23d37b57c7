package provision

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// Release returns the number of a version, without its commit.
func Release(version string) string {
	number, _, _ := strings.Cut(version, "+")
	return number
}

// Install installs a version of Skep unless the host has it. An empty version accepts any. from is the URL of a
// release, which the host downloads, or a local directory.
func (h Host) Install(ctx context.Context, from, version string) error {
	out, err := h.query(ctx, "skep up --help | grep -q -e --open-firewall && skep --version") // neither a client nor too old
	if err != nil {
		return err
	}
	if have := Release(strings.TrimPrefix(out, "skep version ")); have != "" && (version == "" || have == version) {
		h.printf("Skep %s is already installed", have)
		return nil
	}
	name := strings.TrimSpace("Skep " + version)
	if from == "" {
		return fmt.Errorf("the server does not have %s: give --from the URL or the directory of its release", name)
	}
	h.printf("installing %s", name)
	if err = h.Stage(ctx, from, version); err == nil {
		_, err = h.must(ctx, installCommand(from, version))
	}
	if err != nil {
		return fmt.Errorf("install %s from %s, which must be the URL or the directory of a release: %w", name, from, err)
	}
	return nil
}

func isURL(from string) bool { return strings.Contains(from, "://") }

// installCommand returns the command line of the install script.
func installCommand(from, version string, flags ...string) string {
	if version != "" {
		flags = append(flags, "--version", version)
	}
	if !isURL(from) {
		from = "."
	}
	return "sh install.sh " + sshconn.Quote(append(flags, from)...)
}

// Stage puts the files on the host that an installation needs, except those that the install script downloads.
func (h Host) Stage(ctx context.Context, from, version string) error {
	name, err := h.choosePackage(ctx, from, version)
	if err != nil || isURL(from) {
		return err
	}
	h.printf("uploading %s", name)
	return h.upload(ctx, from, name)
}

// choosePackage puts the install script on the host, and returns the name of the package that it would install.
func (h Host) choosePackage(ctx context.Context, from, version string) (name string, err error) {
	if isURL(from) {
		url := sshconn.Quote(strings.TrimSuffix(from, "/") + "/install.sh")
		_, err = h.must(ctx, fmt.Sprintf("if command -v curl >/dev/null; then curl -fsSL %s; else wget -nv -O- %[1]s; fi >install.sh", url))
	} else {
		err = errors.Join(h.upload(ctx, from, "install.sh"), h.upload(ctx, from, "SHA256SUMS"))
	}
	if err == nil {
		name, err = h.must(ctx, installCommand(from, version, "--which"))
	}
	if err != nil {
		return "", err
	}
	name = name[strings.LastIndex(name, "\n")+1:]                        // after any warnings
	if !strings.HasPrefix(name, "skep") || filepath.Base(name) != name { // the server must not choose other files
		return "", fmt.Errorf("the server asks for %q, which is not a package", name)
	}
	return name, nil
}

func (h Host) upload(ctx context.Context, dir, name string) error {
	data, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	return h.Shell.Upload(ctx, name, data)
}

// must runs a command, whose output becomes the error if it fails.
func (h Host) must(ctx context.Context, line string) (string, error) {
	out, err := h.Shell.Output(ctx, line)
	if errors.Is(err, sshconn.ErrFailed) && out != "" {
		return "", errors.New(out)
	}
	return out, err
}
