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
	script, name := "sh install.sh ", "Skep"
	if version != "" {
		script, name = script+"--version "+sshconn.Quote(version)+" ", "Skep "+version
	}
	if from == "" {
		return fmt.Errorf("the server does not have %s: give --from the URL or the directory of its release", name)
	}
	h.printf("installing %s", name)
	location := from
	if strings.Contains(from, "://") {
		url := sshconn.Quote(strings.TrimSuffix(from, "/") + "/install.sh")
		_, err = h.must(ctx, fmt.Sprintf("if command -v curl >/dev/null; then curl -fsSL %s; else wget -nv -O- %[1]s; fi >install.sh", url))
	} else {
		location, err = ".", h.upload(ctx, from, script)
	}
	if err == nil {
		_, err = h.must(ctx, script+sshconn.Quote(location))
	}
	if err != nil {
		return fmt.Errorf("install %s from %s, which must be the URL or the directory of a release: %w", name, from, err)
	}
	return nil
}

// upload sends the files of a release that the install script needs.
func (h Host) upload(ctx context.Context, dir, script string) error {
	send := func(name string) error {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		return h.Shell.Upload(ctx, name, data)
	}
	if err := errors.Join(send("install.sh"), send("SHA256SUMS")); err != nil {
		return err
	}
	name, err := h.must(ctx, script+"--which .")
	if err != nil {
		return err
	}
	if !strings.HasPrefix(name, "skep") || filepath.Base(name) != name { // the server must not choose other files
		return fmt.Errorf("the server asks for %q, which is not a package", name)
	}
	h.printf("uploading %s", name)
	return send(name)
}

// must runs a command, whose output becomes the error if it fails.
func (h Host) must(ctx context.Context, line string) (string, error) {
	out, err := h.Shell.Output(ctx, line)
	if errors.Is(err, sshconn.ErrFailed) && out != "" {
		return "", errors.New(out)
	}
	return out, err
}
