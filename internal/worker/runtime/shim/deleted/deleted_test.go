package deleted

import "testing"

func TestOnlyTheCleanupOfADeletedTaskIsSkipped(t *testing.T) {
	bundle := t.TempDir()
	skips := func(action string) bool {
		return isCleanupOfDeleted([]string{"shim", "-namespace", "skep", "-id", "x", "-bundle", bundle, action})
	}
	if skips("delete") {
		t.Error("the task of a dead shim is not cleaned up")
	}
	if err := Mark(bundle); err != nil {
		t.Fatal(err)
	}
	if !skips("delete") || skips("start") {
		t.Errorf("delete is skipped: %t; start is skipped: %t", skips("delete"), skips("start"))
	}
}
