package audit

import (
	"cmp"
	"slices"
)

// Changes is the merged audit logs of several daemons, in chronological order.
type Changes struct {
	Records []Change `json:"records"`
	// Silent lists the nodes whose records are missing.
	Silent []Silent `json:"silent"`
}

// Change is a record with the node whose daemon wrote it.
type Change struct {
	Record

	Node string `json:"node"`
	// Name is the object's name, if the record refers to it by ID.
	Name string `json:"name,omitempty"`
}

// Silent is a node that did not send its records.
type Silent struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// Merge returns the newest n records of logs in chronological order. Records from one log keep their relative
// order even if that node's clock jumped.
func Merge(logs [][]Change, n int) []Change {
	left := slices.DeleteFunc(slices.Clone(logs), func(l []Change) bool { return len(l) == 0 })
	slices.SortFunc(left, func(a, b []Change) int { return cmp.Compare(a[0].Node, b[0].Node) })
	out := []Change{}
	for len(left) > 0 {
		first := 0
		for i, l := range left {
			if l[0].Time.Before(left[first][0].Time) {
				first = i
			}
		}
		out = append(out, left[first][0])
		if left[first] = left[first][1:]; len(left[first]) == 0 {
			left = slices.Delete(left, first, first+1)
		}
	}
	return out[max(0, len(out)-n):]
}
