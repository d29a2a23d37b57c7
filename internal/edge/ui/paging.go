package ui

import (
	"fmt"
	"maps"
	"net/url"
	"strconv"
)

// pageSize is the number of rows that a table shows at a time.
const pageSize = 50

// pager links to the other rows of a table. A link is empty if there is no such page.
type pager struct {
	Text           string
	Previous, Next span
}

// paged returns the part of a list that the query parameter key selects.
func paged[T any](v *view, key string, list []T) ([]T, pager) { return pagedBy(v, key, list, pageSize) }

func pagedBy[T any](v *view, key string, list []T, size int) ([]T, pager) {
	if len(list) <= size {
		return list, pager{}
	}
	last := (len(list) + size - 1) / size
	n, _ := strconv.Atoi(v.query.Get(key)) // anything else selects the first page
	n = min(max(n, 1), last)
	from, to := (n-1)*size, min(n*size, len(list))
	p := pager{Text: fmt.Sprintf("%d–%d of %d", from+1, to, len(list))}
	if n > 1 {
		p.Previous = linkButton("Previous", v.addressWith(key, strconv.Itoa(n-1)))
	}
	if n < last {
		p.Next = linkButton("Next", v.addressWith(key, strconv.Itoa(n+1)))
	}
	return list[from:to], p
}

// cursorPager pages through a log, newest first. older is the value of "before" for the next page, or "" on the last.
func (v *view) cursorPager(older string) pager {
	var p pager
	if v.query.Get("before") != "" {
		p.Previous = linkButton("Newest", v.addressWith("before", ""))
	}
	if older != "" {
		p.Next = linkButton("Older", v.addressWith("before", older))
	}
	return p
}

// addressWith returns the address of the current page with one query parameter changed.
func (v *view) addressWith(key, value string) string {
	query := url.Values{}
	maps.Copy(query, v.query)
	if query.Set(key, value); value == "" {
		query.Del(key)
	}
	return withQuery(v.page.ID, query)
}
