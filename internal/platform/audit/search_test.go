package audit

import (
	"bytes"
	"os"
	"testing"
	"time"
)

// Search reads all files, and skips damaged and partial lines.
func TestSearch(t *testing.T) {
	dir := t.TempDir()
	for first := uint64(1); first < 30; first += 10 {
		var file bytes.Buffer
		for seq := first; seq < first+10; seq++ {
			text, _, err := line(Record{Seq: seq, Time: time.Unix(int64(seq), 0).UTC()})
			if err != nil {
				t.Fatal(err)
			}
			file.Write(text)
		}
		file.WriteString("damaged\n00 {\"seq\":3,\"time\":\"1970-01-01T00:00:20Z\"")
		if err := os.WriteFile(fileOf(dir, first), file.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := Search(t.Context(), dir, 2, time.Unix(27, 0), func(r Record) bool { return r.Seq%9 == 0 || r.Seq == 1 })
	if err != nil || len(got) != 2 || got[0].Seq != 9 || got[1].Seq != 18 {
		t.Errorf("got %+v, %v", got, err)
	}
}
