package servicecmd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
)

func TestVolumeCommandsOnStacks(t *testing.T) {
	part := func(id, more string) string {
		return `{"id": "` + id + `", "kind": "RESTORE", "to": "w1", "volumes": [{"name": "shop_` + id + `"}], "group": {"stack": "shop"},
			"slots": [{"service": "shop_` + id + `", "slot": 1}], "backup": {"snapshot": "4f2a91c7ff", "time": "2026-12-20T12:00:00Z"}` + more + `}`
	}
	const done, failed = `, "step": "DONE", "retained": true, "ran_at": "2026-12-21T12:00:00Z"`, `, "step": "FAILED", "error": "disk full"`
	repeated := func(text string) string {
		return strings.ReplaceAll(text, `{"stack": "shop"}`, `{"stack": "shop", "first_id": "a"}`)
	}
	host := backupManager(t, map[string]string{
		"GET /stack":          `{"stack": "shop"}`,
		"POST /stack/restore": `{"transfers": [` + part("db", "") + `]}`,
		"GET /transfers":      `{"transfers": [` + repeated(part("db", failed)) + `]}`,
	})
	if _, err := clitest.Run(t, host, "volume", "restore", "shop", "-y"); !strings.Contains(fmt.Sprint(err), "stay stopped") {
		t.Errorf("a repeated restore that fails: %v", err)
	}
	for _, tt := range []struct {
		command, namesake, db, web, want string
		fails                            bool
	}{
		{command: "restore shop", want: "from backup 4f2a91c7 of 2026-12-", fails: true}, // it asks
		{command: "restore shop --plan", want: "restore of volume shop_web"},
		{command: "restore shop --backup 4f2a", want: "shop is a stack", fails: true},
		{command: "restore shop -y", db: done, web: done, want: "`skep volume revert shop` goes back"},
		{command: "restore shop -y", db: failed, web: failed, want: "no data was changed", fails: true},
		{command: "restore shop -y", db: done, web: failed, want: "disk full), so its services with data stay stopped", fails: true},
		{command: "restore shop -y", namesake: "shop.1", want: "add --stack for the stack, or write shop.1", fails: true},
		{command: "move shop --to w1", namesake: "shop.1", want: "add --stack", fails: true},
		{command: "revert shop -y", namesake: "shop.1", want: "add --stack", fails: true},
		{command: "restore shop -y --stack", namesake: "shop.1", db: done, web: done, want: "done"},
		{command: "backup shop", want: "stack shop is incomplete:\nshop_mail has no backup", fails: true},
	} {
		host := backupManager(t, map[string]string{
			"GET /stack":          `{"stack": "shop", "namesake": "` + tt.namesake + `"}`,
			"POST /stack/backup":  `{"errors": ["shop_mail has no backup"]}`,
			"POST /stack/restore": `{"stack": "shop", "transfers": [` + part("db", "") + `, ` + part("web", "") + `]}`,
			"GET /transfers":      `{"transfers": [` + part("db", tt.db) + `, ` + part("web", tt.web) + `]}`,
		})
		out, err := clitest.Run(t, host, strings.Fields("volume "+tt.command)...)
		if (err != nil) != tt.fails || !strings.Contains(fmt.Sprint(out, err), tt.want) {
			t.Errorf("volume %s: %v, want %q:\n%s", tt.command, err, tt.want, out)
		}
	}
}
