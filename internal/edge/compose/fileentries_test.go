package compose

import "testing"

func FuzzFileEntry(f *testing.F) {
	f.Add("0600", "999:999")
	f.Add("4755", "0")
	f.Add("0o644", "-1:")
	f.Fuzz(func(t *testing.T, mode, owner string) {
		e, err := parseFileEntry(map[string]any{"as": "copy", "mode": mode, "owner": owner})
		if err == nil && (*e.Mode > 0o777 || *e.UID >= 1<<31) {
			t.Errorf("mode %q and owner %q are read as %o and %d", mode, owner, *e.Mode, *e.UID)
		}
	})
}
