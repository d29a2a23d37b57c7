package volumes

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/volume"
)

func TestRenew(t *testing.T) {
	n := newNode(t)
	_, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: "implicit"})
	succeed(t, err)
	anonymous, err := n.CreateVolume(t.Context(), volume.CreateRequest{})
	succeed(t, err)
	file := filepath.Join(n.data("implicit"), "rows")
	renew := func(what string, r Renewal, want string) {
		t.Helper()
		r.Container, r.Volume, r.Path = "next", "implicit", "/data"
		succeed(t, n.Renew(t.Context(), r))
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Errorf("%s: the file has %q, want %q", what, got, want)
		}
	}
	first, second, third := Use{Image: "1"}, Use{Image: "2"}, Use{Image: "3"}
	predecessor := &Use{Container: "last", Image: "1", Volume: anonymous.Name}
	succeed(t, os.WriteFile(filepath.Join(anonymous.Mountpoint, "rows"), []byte("old"), 0o600))

	n.runs[anonymous.Name] = []string{"last"}
	if n.Renew(t.Context(), Renewal{Use: Use{Volume: "implicit"}, Predecessor: predecessor}) == nil {
		t.Error("a running container has lost its files")
	}
	clear(n.runs)
	renew("a predecessor", Renewal{Use: first, Predecessor: predecessor}, "old")
	renew("the same one again", Renewal{Use: first, Predecessor: predecessor}, "old")
	renew("a new image", Renewal{Use: second}, "old")
	renew("a dismissal without a new image", Renewal{Use: second, Fresh: true}, "old")
	if written, err := n.WrittenFiles(t.Context(), "implicit"); written.Files != 1 || err != nil {
		t.Errorf("%+v were written: %v", written, err)
	}
	renew("a dismissal", Renewal{Use: third, Fresh: true}, "")

	succeed(t, n.clear(t.Context(), n.get("implicit")))
	succeed(t, os.WriteFile(file, []byte("half"), 0o600))
	renew("an interrupted renewal", Renewal{Use: third}, "")

	succeed(t, n.clear(t.Context(), n.get("implicit")))
	succeed(t, n.setID("implicit", ""))
	succeed(t, os.WriteFile(file, []byte("restored"), 0o600))
	renew("a restore after an interruption", Renewal{Use: first, Fresh: true}, "restored")
}
