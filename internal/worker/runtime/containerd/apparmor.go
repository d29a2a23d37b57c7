package containerd

import (
	"fmt"
	"log/slog"
	"os/exec"
	"strings"

	profiles "github.com/containerd/containerd/v2/contrib/apparmor"
	"github.com/moby/profiles/apparmor"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// ensureProfile makes sure that the kernel has the AppArmor profile of a process that is about to start.
func (e *Engine) ensureProfile(name string) error {
	switch name {
	case "", ocispec.Unconfined:
		return nil
	case ocispec.DefaultAppArmor:
		return e.ensureDefaultProfile()
	}
	loaded, err := apparmor.IsLoaded(name)
	if err != nil {
		return fmt.Errorf("list AppArmor profiles: %w", err)
	}
	if !loaded {
		return model.Errorf(model.Precondition, "AppArmor profile %q is not loaded on this machine: load it with apparmor_parser", name)
	}
	return nil
}

// ensureDefaultProfile loads the default profile if the kernel lacks it: host upgrades unload unpackaged profiles.
// Each daemon also replaces it once, because earlier versions loaded a weaker one under that name.
func (e *Engine) ensureDefaultProfile() error {
	loaded, _ := apparmor.IsLoaded(ocispec.DefaultAppArmor) // installDefaultProfile reports any problem
	if loaded && e.profileReplaced.Swap(true) {
		return nil
	}
	err := installDefaultProfile()
	if err != nil && !loaded {
		return fmt.Errorf("load AppArmor profile %s: %w", ocispec.DefaultAppArmor, err)
	}
	if e.profileReplaced.Store(true); err != nil {
		e.log.Warn("cannot update the AppArmor profile", slog.String("profile", ocispec.DefaultAppArmor), slog.Any("error", err))
	}
	return nil
}

// installDefaultProfile loads or replaces the default profile. Its rules are containerd's. Those are Docker's, and also
// let a container's processes signal and trace each other if the kernel has stacked their label, as on Ubuntu 26.04.
func installDefaultProfile() error {
	text, err := profiles.DumpDefaultProfile(ocispec.DefaultAppArmor)
	if err != nil {
		return err
	}
	// Other containers wait for the profile, so the request that needs it first does not cancel this.
	parser := exec.Command("apparmor_parser", "--replace", "--skip-cache") //nolint:noctx // see above
	parser.Stdin = strings.NewReader(text)
	if out, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}
