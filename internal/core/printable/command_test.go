package printable

import "testing"

func TestCommand(t *testing.T) {
	got := Command("rm", "--label=a,b", "/srv/data", "", "a b", "it's", "$HOME", "=ls")
	if want := `rm --label=a,b /srv/data '' 'a b' 'it'\''s' '$HOME' '=ls'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
