package cmdutil

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/printable"
)

// Setting is a setting of an object that an add command would replace.
type Setting struct {
	// Flag is the name of the flag that sets it, and IsSet true if the object has another value than its default.
	Flag  string
	IsSet bool
	// Values are the arguments of the flag that keep it; none for a switch.
	Values []string
	// Reset is the flag that resets it explicitly, such as --swarm=false. It is set only if a script must give that.
	Reset string
}

// keep returns the flags that keep a setting.
func (s Setting) keep() string {
	if len(s.Values) == 0 {
		return "--" + s.Flag
	}
	var flags []string
	for _, value := range s.Values {
		flags = append(flags, "--"+s.Flag+" "+printable.Command(value))
	}
	return strings.Join(flags, " ")
}

// ConfirmResets lists the settings of an object, such as "stack shop", that a command would reset only because their
// flags are missing. If mayAsk is set and there is a terminal, it asks. Otherwise it warns, or fails if one has Reset.
func (a *App) ConfirmResets(c *cobra.Command, object string, mayAsk bool, settings []Setting) error {
	var kept, explicit []string
	for _, s := range settings {
		if s.IsSet && !c.Flags().Changed(s.Flag) {
			kept, explicit = append(kept, s.keep()), append(explicit, s.Reset)
		}
	}
	flags, explicit := strings.Join(kept, " "), slices.DeleteFunc(explicit, func(flag string) bool { return flag == "" })
	switch {
	case len(kept) == 0:
	case mayAsk && a.Interactive():
		a.Infof("%s has settings that this command omits:\n  %s", object, strings.Join(kept, "\n  "))
		if yes, err := a.Ask("Reset them to their defaults?"); err != nil || yes {
			return err
		}
		return errors.New("nothing was changed: to keep these settings, repeat the command with " + flags)
	case len(explicit) > 0:
		return fmt.Errorf("%s has settings that this command omits, so nothing was changed: add %s to keep them, or %s to reset them",
			object, flags, strings.Join(explicit, " "))
	default:
		a.Warn(fmt.Sprintf("this command resets the settings of %s that it omits: to keep them, repeat it with %s", object, flags))
	}
	return nil
}
