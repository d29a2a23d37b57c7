package audit

import (
	"os"
	"path/filepath"
	"testing"
)

// TestEarlierVersion: a log that the daemon of commit 49b6e73 wrote is whole for this one, and goes on.
func TestEarlierVersion(t *testing.T) {
	const name, end = "audit-00000000000000000001.log", "10:e3b46dcbb65eb12ff0d092b8668aa3cdf590801d9f54c825255e593eb3641469"
	head, err := ParseHead(end)
	if err != nil {
		t.Fatal(err)
	}
	sample, err := os.ReadFile(filepath.Join("testdata/earlier", name))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), sample, 0o600); err != nil {
		t.Fatal(err)
	}
	before := verify(t, dir, "", &head)
	if before.Last != head {
		t.Errorf("the log ends with %s, want %s", before.Last, end)
	}
	l, stop := open(t, dir, 0)
	l.Add(Record{Who: "uid=0", What: "POST /x", Outcome: Done, Status: 200})
	stop()
	if after := verify(t, dir, "", &head); after.Records != before.Records+1 {
		t.Errorf("%d records, then %d", before.Records, after.Records)
	}
}
