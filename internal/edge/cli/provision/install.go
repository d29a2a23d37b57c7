package provision

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/printable"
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
	err = h.Stage(ctx, from, version)
	if err == nil {
		_, err = h.must(ctx, installCommand(version))
	}
	if err != nil {
		return fmt.Errorf("install %s from %s, which must be the URL or the directory of a release: %w", name, from, err)
	}
	return nil
}

func isURL(from string) bool { return strings.Contains(from, "://") }

// checkSource refuses a release that the host would download without TLS, unless that is from a private network.
func (h Host) checkSource(ctx context.Context, from string) error {
	if !isURL(from) {
		return nil
	}
	u, err := url.Parse(from)
	if err != nil || u.Scheme == "https" || u.Scheme == "file" {
		return err
	}
	addresses := h.resolve(ctx, u.Hostname())
	if len(addresses) > 0 && !slices.ContainsFunc(addresses, isPublic) {
		return nil
	}
	return fmt.Errorf("%s is not known to be in a private network, so without TLS anyone on the network path could change "+
		"what the server runs as root: give --from an https:// URL or a local directory", u.Hostname())
}

func isPublic(addr netip.Addr) bool {
	return addr.IsGlobalUnicast() && !addr.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(addr)
}

// resolve returns the addresses that a name has on the host, if any.
func (h Host) resolve(ctx context.Context, name string) (addresses []netip.Addr) {
	if addr, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{addr.Unmap()}
	}
	out, _ := h.Shell.Output(ctx, printable.Command("getent", "ahosts", name)) // it fails for an unknown name
	for word := range strings.FieldsSeq(out) {
		if addr, err := netip.ParseAddr(word); err == nil {
			addresses = append(addresses, addr.Unmap())
		}
	}
	return addresses
}

// installCommand returns the command line of the install script, for the files in the shell's directory.
func installCommand(version string, flags ...string) string {
	if version != "" {
		flags = append(flags, "--version", version)
	}
	return "sh install.sh " + printable.Command(append(flags, ".")...)
}

// Stage puts the files of a release on the host that an installation needs.
func (h Host) Stage(ctx context.Context, from, version string) error {
	name, err := h.choosePackage(ctx, from, version)
	if err != nil {
		return err
	}
	if isURL(from) {
		h.printf("downloading %s", name)
	} else {
		h.printf("uploading %s", name)
	}
	return h.transfer(ctx, from, name)
}

// choosePackage puts the install script on the host, and returns the name of the package that it would install.
func (h Host) choosePackage(ctx context.Context, from, version string) (string, error) {
	if err := h.transferScript(ctx, from); err != nil {
		return "", err
	}
	name, err := h.must(ctx, installCommand(version, "--which"))
	if err != nil {
		return "", err
	}
	name = name[strings.LastIndex(name, "\n")+1:]                        // after any warnings
	if !strings.HasPrefix(name, "skep") || filepath.Base(name) != name { // the server must not choose other files
		return "", fmt.Errorf("the server asks for %q, which is not a package", name)
	}
	return name, nil
}

// transferScript puts the install script and the list of a release's files into the shell's directory.
func (h Host) transferScript(ctx context.Context, from string) error {
	if err := h.checkSource(ctx, from); err != nil {
		return err
	}
	return errors.Join(h.transfer(ctx, from, "install.sh"), h.transfer(ctx, from, "SHA256SUMS"))
}

// transfer puts a file of a release into the shell's directory.
func (h Host) transfer(ctx context.Context, from, name string) error {
	if isURL(from) {
		const download = "if command -v curl >/dev/null; then curl -fsSL %s; else wget -nv -O- %[1]s; fi >%s"
		file := strings.TrimSuffix(from, "/") + "/" + name
		if _, err := h.must(ctx, fmt.Sprintf(download, printable.Command(file), printable.Command(name))); err != nil {
			return fmt.Errorf("download %s: %w", name, err)
		}
		return nil
	}
	data, err := os.ReadFile(filepath.Join(from, name))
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
