package docker

import (
	"maps"
	"regexp"
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/core/model"
)

// CheckVolumeOptions rejects options unknown to the "local" driver, and options that require a missing one.
func CheckVolumeOptions(options map[string]string) error {
	needs := map[string][]string{"type": {"device"}, "device": {"type"}, "o": {"device", "type"}, "size": nil}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		others, known := needs[name]
		if !known {
			return model.Errorf(model.Invalid, "invalid option: %q", name)
		}
		for _, other := range others {
			if _, ok := options[other]; !ok {
				return model.Errorf(model.Invalid, "missing required option: %q", other)
			}
		}
	}
	if text := options["size"]; text != "" {
		n, err := units.RAMInBytes(text)
		if err != nil {
			return model.Wrap(model.Invalid, err, "invalid value for option size")
		}
		if n > 0 {
			return model.Errorf(model.Invalid, "quota size requested but no quota support: "+
				"leave the option size out, or mount a file system of that size with type and device")
		}
	}
	return nil
}

// HiddenPassword stands for a password. Docker's errors show the same.
const HiddenPassword = "********"

// password finds passwords among mount options. In one, a comma is written twice.
var password = regexp.MustCompile(`(?i)(^|,)(pass|passwd|password2?)=((?:,,|[^,])*)`)

// HasPassword reports whether a volume's options hold a password.
func HasPassword(options map[string]string) bool { return password.MatchString(options["o"]) }

// HidePasswords returns a volume's options with passwords masked. It does not modify its argument.
func HidePasswords(options map[string]string) map[string]string {
	if !HasPassword(options) {
		return options
	}
	out := maps.Clone(options)
	out["o"] = password.ReplaceAllString(out["o"], "${1}${2}="+HiddenPassword)
	return out
}
