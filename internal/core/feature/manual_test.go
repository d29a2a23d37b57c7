package feature

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
)

// Users choose the version for a downgrade from this table.
func TestManualListsLevels(t *testing.T) {
	const path = "../../../docs/operate/upgrade.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	rows := []string{"| feature level | oldest version for a manager |", "|---|---|"}
	for _, l := range Levels() {
		rows = append(rows, fmt.Sprintf("| %d | %s |", l.Level, cmp.Or(l.Since, "any")))
	}
	if table := strings.Join(rows, "\n") + "\n\n"; !strings.Contains(string(page), table) {
		t.Errorf("%s lacks this table:\n%s", path, table)
	}
}
