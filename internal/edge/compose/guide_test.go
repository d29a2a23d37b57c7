package compose

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/warning"
)

// A warning that the guide's project always had would hide the others.
func TestGuideHasNoWarning(t *testing.T) {
	page, err := os.ReadFile("../../../docs/guide/one-server.md")
	if err != nil {
		t.Fatal(err)
	}
	_, file, _ := strings.Cut(string(page), "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	withEnvFile := strings.ReplaceAll(file, "    environment:\n", "    env_file: .env\n    environment:\n")
	for text, wantNotes := range map[string]int{file: 0, withEnvFile: 3} {
		stored := Stored{Values: values("DB_PASSWORD=0123456789abcdef APP_HOST=notes.test")}
		s, err := loadStored(t, Options{Build: true}, stored, "compose.yaml", text, "Dockerfile", "FROM scratch")
		if err != nil {
			t.Fatal(err)
		}
		var all []warning.Warning
		for _, service := range s.Services {
			all = append(all, service.Warnings...)
		}
		// Where only the text is passed on, its prefix decides.
		notes := warning.Filter(all, func(w warning.Warning) bool { return w.IsNote() && strings.HasPrefix(w.Text, "note: ") })
		if len(all) != wantNotes || len(notes) != wantNotes {
			t.Errorf("want %d notes and no warning:\n%s", wantNotes, warning.Lines(all))
		}
	}
}
