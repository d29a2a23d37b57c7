package containerd

import (
	"fmt"
	"log/slog"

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

// ensureDefaultProfile loads Docker's profile if the kernel lacks it: host upgrades unload unpackaged profiles.
// Each daemon also replaces it once, because earlier versions loaded a weaker one under that name.
func (e *Engine) ensureDefaultProfile() error {
	loaded, _ := apparmor.IsLoaded(ocispec.DefaultAppArmor) // InstallDefault reports any problem
	if loaded && e.profileReplaced.Swap(true) {
		return nil
	}
	err := apparmor.InstallDefault(ocispec.DefaultAppArmor)
	if err != nil && !loaded {
		return fmt.Errorf("load AppArmor profile %s: %w", ocispec.DefaultAppArmor, err)
	}
	if e.profileReplaced.Store(true); err != nil {
		e.log.Warn("cannot update the AppArmor profile", slog.String("profile", ocispec.DefaultAppArmor), slog.Any("error", err))
	}
	return nil
}
