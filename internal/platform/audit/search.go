package audit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"
)

// maxTies bounds the records by which a page exceeds its size. Further ones are omitted.
const maxTies = 1000

// Page returns the newest n items of a list that is ordered by time, and all others that have the time of the oldest
// of them. A page that ends before that time therefore continues this one without a gap.
func Page[T any](list []T, n int, timeOf func(T) time.Time) []T {
	from := max(0, len(list)-n)
	for from > 0 && len(list)-from < n+maxTies && timeOf(list[from-1]).Equal(timeOf(list[from])) {
		from--
	}
	return list[from:]
}

// Search returns the [Page] of n records that match and are older than before, oldest first. A zero time is no limit, and
// n must be positive. Search holds one file and two pages in memory.
func Search(ctx context.Context, dir string, n int, before time.Time, match func(Record) bool) ([]Record, error) {
	files, err := list(dir)
	if err != nil {
		return nil, fmt.Errorf("search audit log: %w", err)
	}
	var (
		found  []Record
		oldest time.Time // of the page, once it is full
	)
	trim := func() {
		slices.SortFunc(found, func(a, b Record) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Seq, b.Seq)) })
		found = Page(found, n, func(r Record) time.Time { return r.Time })
	}
	// Concurrent calls and clock adjustments leave records out of order, so a full page does not end the search. It
	// only saves decoding the older records.
	limit := n
	for _, path := range slices.Backward(files) {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("search audit log: %w", err)
		}
		data, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a missing file was just rotated out
			return nil, fmt.Errorf("search audit log: %w", err)
		}
		for len(data) > 0 {
			start := bytes.LastIndexByte(data, '\n')
			text := data[start+1:]
			data = data[:max(start, 0)]
			if at, ok := timeIn(text); !ok || at.Before(oldest) || !before.IsZero() && !at.Before(before) {
				continue
			}
			if r, _, err := parse(text); err == nil && match(r) {
				found = append(found, r)
			}
			if len(found) >= limit {
				trim()
				oldest, limit = found[0].Time, len(found)+n
			}
		}
	}
	trim()
	return found, nil
}

// timeIn returns the time of a line without decoding the record.
func timeIn(line []byte) (at time.Time, ok bool) {
	_, rest, _ := bytes.Cut(line, []byte(`"time":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	err := at.UnmarshalText(text)
	return at, err == nil
}
