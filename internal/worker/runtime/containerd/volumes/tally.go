package volumes

import (
	"io"
	"path"
	"slices"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// Tally sums up written files. The zero value has none.
type Tally struct {
	runtime.Written

	largest int64
}

// Add counts a regular file.
func (t *Tally) Add(e *safepath.Entry) {
	t.Files, t.Bytes = t.Files+1, t.Bytes+uint64(e.Stat.Size)
	if t.Largest == "" || e.Stat.Size > t.largest {
		t.Largest, t.largest = "/"+e.Path, e.Stat.Size
	}
	if t.Database == "" && IsDatabase(e) {
		t.Database = "/" + e.Path
	}
}

// IsDatabase reports whether a regular file belongs to a common database.
func IsDatabase(e *safepath.Entry) bool {
	const sqliteHeader, smallestPage = "SQLite format 3\x00", 512
	names := []string{"PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger"}
	extensions := []string{".db", ".sqlite", ".sqlite3", ".duckdb", ".mdb", ".rdb", ".aof", ".ibd", ".sst", ".ldb"}
	switch {
	case e.Stat.Size == 0:
		return false
	case slices.Contains(names, path.Base(e.Path)), slices.Contains(extensions, path.Ext(e.Path)):
		return true
	case e.Stat.Size%smallestPage != 0:
		return false
	}
	f, err := e.Open()
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read from
	header := make([]byte, len(sqliteHeader))
	_, err = io.ReadFull(f, header)
	return err == nil && string(header) == sqliteHeader
}
